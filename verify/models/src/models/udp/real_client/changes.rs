//! Delays datagrams of a membership change or leadership transfer until after later operations.

use biglock::NodeId;
use biglock::raft::Change;
use biglock_udp::{Client, ClientError};

use super::caller::{CALL_TIMEOUT, Caller};
use super::faults::Fault::{Held, HeldAtTransfer};
use super::listing;
use super::scene::Scene;
use crate::models::udp::CHECKED;
use crate::models::udp::process::{address, config};
use crate::world::World;

pub(super) const NEXT_LEADER: &str = "the call ends at the next leader";

/// A learner that never runs, and its last address.
const LEARNER: u64 = 4;
const CORRECTED: u64 = 44;

fn add(client: &Client, host: u64) -> Result<(), ClientError> {
    let (id, address) = (NodeId(LEARNER), address(host).to_string());
    client.change_members(Change::AddLearner { id, address })
}

fn move_to(client: &Client, host: u64) -> Result<(), ClientError> {
    client.move_member(LEARNER, address(host).to_string())
}

pub(super) fn late_changes(world: &World) {
    let nodes = [1, 2, 3].map(|id| config(id, true));
    let mut config = listing(&[1, 2, 3]);
    config.keys = nodes[0].keys.clone();
    let mut caller = Caller::new(Scene::new(world, &nodes), config);
    let (client, works) = (caller.client(), "an operation without faults succeeds");
    let delayed = world.choose(["move", "refused move", "transfer"]);
    if delayed != "refused move" {
        add(&client, CORRECTED).expect(works);
    }

    caller.allow(&[&[Held, HeldAtTransfer]]);
    let result = match delayed {
        "transfer" => client.transfer_leadership(3),
        _ => move_to(&client, 40),
    };
    caller.allow(&[]);
    match (delayed, result) {
        ("move" | "transfer", Ok(())) => move_to(&client, CORRECTED).expect(works),
        ("refused move", Err(ClientError::Refused(_) | ClientError::RefusedInDoubt(_))) => {
            add(&client, CORRECTED).expect(works);
        }
        (_, result) => panic!("a {delayed} returns {result:?}"),
    }
    if client.members().expect(works).1 == Some(NodeId(2)) {
        world.reached(NEXT_LEADER);
    }
    client.transfer_leadership(1).expect(works);

    caller.pause(CALL_TIMEOUT / 4);
    caller.release_held();
    caller.pause(CALL_TIMEOUT / 4);
    let (members, leader) = client.members().expect(works);
    assert_eq!(
        (members[&NodeId(LEARNER)].address, leader),
        (Some(address(CORRECTED)), Some(NodeId(1))),
        "a delayed {delayed} runs after its call has ended"
    );
    world.reached(CHECKED);
}

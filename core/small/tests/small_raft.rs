//! The small Raft with real threads and sockets.

use std::net::UdpSocket;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use biglock_base::codec;
use biglock_lock::{Clock, Outside};
use biglock_raft::{Body, Message, NodeId, Position, ProposalRefused, Term};
use biglock_small::{Error, SmallNode, State, Udp};

/// The calls of a small node have no timeout.
fn unless_it_hangs<T: Send + 'static>(test: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = mpsc::channel();
    spawn(move |_| sender.send(test()));
    result.recv_timeout(Duration::from_secs(120)).ok()
}

fn spawn<T>(body: impl FnOnce(&mut Outside) -> T + Send + 'static) {
    let body = || drop(body(&mut Outside::claim("test")));
    thread::Builder::new().spawn(body).unwrap();
}

#[test]
fn the_program_replicates_lines_and_replaces_its_leader() {
    let mut program = Command::new(env!("CARGO_BIN_EXE_small-raft"));
    let mut program = program
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let output = program.stdout.take().unwrap();
    let output = unless_it_hangs(|| std::io::read_to_string(output).unwrap());
    if output.is_none() {
        program.kill().unwrap();
    }
    assert!(program.wait().unwrap().success(), "{output:?}");

    let output = output.unwrap();
    let (before, after) = output.split_once(" stops\n").expect(&output);
    let stopped = before.lines().last().unwrap();
    assert!(before.contains(&format!("{stopped} leads")), "{output}");
    assert!(after.contains(" leads term "), "{output}");
    for node in ["node 1", "node 2", "node 3"] {
        let prefix = format!("    {node} applies ");
        let lines = output.lines().filter_map(|line| line.strip_prefix(&prefix));
        let all = ["\"one\"", "\"two\"", "\"three\""];
        let count = if node == stopped { 2 } else { 3 };
        assert_eq!(Vec::from_iter(lines), all[..count], "{output}");
    }
}

/// Two nodes, so each commit needs both receivers.
#[test]
fn bad_datagrams_are_dropped_and_the_longest_line_arrives() {
    let test = || {
        let sockets = [1, 2].map(|id| (NodeId(id), UdpSocket::bind("127.0.0.1:0").unwrap()));
        let addresses = [0, 1].map(|at| (sockets[at].0, sockets[at].1.local_addr().unwrap()));
        let nodes = sockets.map(|(id, socket)| {
            // The reply to this request has no address.
            let of_stranger = codec::encode(&Message {
                from: NodeId(9),
                to: id,
                term: Term(0),
                body: Body::PreVote {
                    attempt: 0,
                    last: Position::default(),
                },
            });
            for datagram in [&[][..], &[0xff; 9000], &of_stranger[..30], &of_stranger] {
                socket
                    .send_to(datagram, socket.local_addr().unwrap())
                    .unwrap();
            }
            let socket = Box::new(Udp(socket, addresses.into()));
            let node = Arc::new(SmallNode::new(
                State::new(id, 2),
                Clock::monotonic(),
                socket,
            ));
            for (_, run) in SmallNode::THREADS {
                let node = node.clone();
                spawn(move |outside| run(&node, outside));
            }
            node
        });

        let outside = &mut Outside::claim("client");
        let mut line = "x".repeat(10_000);
        let (mut leader, mut term) = nodes[0].next_leader(outside, Term(0)).unwrap();
        while let Err(why) = nodes[leader.0 as usize - 1].propose(outside, &line) {
            match why {
                Error::Refused(ProposalRefused::TooLarge { limit, .. }) => line.truncate(limit),
                _ => (leader, term) = nodes[0].next_leader(outside, term).unwrap(),
            }
        }
        for node in &nodes {
            assert_eq!(node.next_line(outside).unwrap(), line);
        }
        nodes.iter().for_each(|node| node.stop(outside));
    };
    unless_it_hangs(test).expect("the nodes commit the line");
}

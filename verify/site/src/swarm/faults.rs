//! The faults of a run. Each lasts for a random time, and any number of them can overlap.

use std::net::IpAddr;
use std::time::Duration;

use biglock::Time;
use fastrand::Rng;

use super::plan::{below, pick};
use super::{Run, SECOND, address, client_host};
use crate::{Datagram, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Loss,
    Delay,
    Duplicates,
    Partition,
    /// A partition that loses the datagrams of only one direction.
    OneWay,
    Kill,
    PowerFailure,
    /// A pause of the process, or of the whole machine.
    Pause,
    /// Drops the TCP probes of some hosts, and their answers.
    Firewall,
    Replacement,
    Operation,
    Reconnection,
}

impl Kind {
    pub(super) const ALL: [Kind; 12] = {
        use Kind::*;
        [
            Loss,
            Delay,
            Duplicates,
            Partition,
            OneWay,
            Kill,
            PowerFailure,
            Pause,
            Firewall,
            Replacement,
            Operation,
            Reconnection,
        ]
    };
}

#[derive(Debug)]
pub(super) struct Fault {
    kind: Kind,
    pub(super) end: Time,
    /// The node that has stopped.
    node: u64,
    /// One side of a partition, or the senders of the datagrams that are lost, late or duplicated.
    hosts: Vec<IpAddr>,
    /// The share of those datagrams that is affected, and their longest delay.
    share: f64,
    delay: Duration,
}

impl Run {
    pub(super) fn begin_fault(&mut self) {
        let (nodes, plan, now) = (self.nodes(), self.caller.plan.clone(), self.site.now());
        let leads = |id: &u64| self.site.machines[&address(*id)].leads();
        let (leader, random) = (nodes.iter().copied().find(leads), &mut self.random);
        let Some(&kind) = random.choice(&plan.faults) else {
            return;
        };
        let hosts = nodes.iter().map(|id| address(*id).ip());
        let hosts = hosts.chain((0..plan.clients).map(client_host));
        let longest = pick(random, &[SECOND / 4, 2 * SECOND, 8 * SECOND]);
        let fault = Fault {
            kind,
            end: now + below(random, longest),
            node: (leader.filter(|_| random.bool())).unwrap_or_else(|| pick(random, &nodes)),
            hosts: Vec::from_iter(hosts.filter(|_| random.bool())),
            share: pick(random, &[0.02, 0.2, 0.7]),
            delay: pick(random, &[SECOND / 50, SECOND / 2, 8 * SECOND]),
        };
        tracing::debug!("{now:?} {fault:?}");
        let node = fault.node;
        let runs = self.site.machines[&address(node)].state() == State::Runs;
        match kind {
            Kind::Kill | Kind::PowerFailure | Kind::Pause if !runs => return,
            Kind::Kill => self.site.set_state(address(node), State::Killed),
            Kind::Pause if random.bool() => self.site.set_state(address(node), State::Paused),
            Kind::PowerFailure | Kind::Pause => self.site.set_state(address(node), State::Silent),
            Kind::Replacement => self.replace(node, nodes.len() as u64),
            Kind::Operation => self.caller.fork().spawn(move |it| it.operate(node)),
            Kind::Reconnection => self.caller.fork().spawn(|it| it.reconnect()),
            _ => {}
        }
        self.faults.push(fault);
    }

    /// Replaces one node at a time. One of the initial members stays, so that every client knows
    /// the address of a member.
    fn replace(&mut self, old: u64, nodes: u64) {
        let (initial_size, new) = (
            self.caller.plan.initial_size,
            self.caller.board().last_node + 1,
        );
        if nodes == initial_size && new < 2 * initial_size {
            self.caller.board().last_node = new;
            self.start_node(new);
            self.caller.fork().spawn(move |it| it.replace(old, new));
        }
    }

    /// Ends the faults that last no longer than until `time`.
    pub(super) fn end_faults(&mut self, time: Time) {
        for fault in Vec::from_iter(self.faults.extract_if(.., |it| it.end <= time)) {
            let (Fault { kind, node, .. }, seed) = (fault, self.random.u64(..));
            tracing::debug!("{:?} {kind:?} ends", self.site.now());
            match kind {
                Kind::Pause => self.site.set_state(address(node), State::Runs),
                Kind::Kill | Kind::PowerFailure => {
                    let disk = &self.disks[&node];
                    let mut state = disk.state();
                    if kind == Kind::PowerFailure {
                        state = state.crashed(|change, sector| {
                            Rng::with_seed(seed ^ (change as u64) << 32 ^ sector as u64).bool()
                        });
                    }
                    self.disks.insert(node, disk.after_exit(state));
                    self.start_node(node);
                }
                _ => {}
            }
        }
    }

    /// Carries a datagram, unless a fault loses it.
    pub(super) fn transmit(&mut self, datagram: Datagram) {
        let (latency, random) = (self.caller.plan.latency, &mut self.random);
        // Datagrams on one path keep their order for a millisecond, as those of a burst do.
        let millisecond = self.site.now().as_nanos() / 1_000_000;
        let mut time = latency + below(&mut Rng::with_seed(millisecond), latency / 2);
        for fault in &self.faults {
            let [from, to] = [datagram.from, datagram.to].map(|it| fault.hosts.contains(&it.ip()));
            let is_hit = from && random.f64() < fault.share;
            match fault.kind {
                Kind::Partition if from != to => return,
                Kind::OneWay if from && !to => return,
                Kind::Firewall if from && datagram.is_tcp() => return,
                Kind::Loss if is_hit => return,
                Kind::Delay if is_hit => time += below(random, fault.delay),
                Kind::Duplicates if is_hit => {
                    (self.site).carry(time + below(random, fault.delay), datagram.clone());
                }
                _ => {}
            }
        }
        self.site.carry(time, datagram);
    }
}

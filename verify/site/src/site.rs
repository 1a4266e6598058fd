//! The machines, the datagrams in flight, and the loop that runs everything in virtual time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use biglock::{Clock, StartError, Time};
use biglock_doubles::network::VirtualNetwork;

use crate::host::Parcel;
use crate::machine::{Machine, Setup, State};
use crate::probes::Probes;
use crate::tasks::Tasks;
use crate::{System, locked};

/// A UDP datagram.
#[derive(Clone)]
pub struct Datagram {
    /// Its source.
    pub from: SocketAddr,
    /// Its destination.
    pub to: SocketAddr,
    /// Its payload.
    pub bytes: Vec<u8>,
}

enum Event {
    Arrival(Vec<Datagram>),
    Timer(usize),
    Change(SocketAddr, State),
}

/// Nodes and clients in virtual time. A [`Scenario`] decides what becomes of their datagrams.
pub struct Site {
    /// The nodes of all clusters, by their addresses.
    pub machines: BTreeMap<SocketAddr, Machine>,
    /// The clients' side.
    pub system: System,
    events: VirtualNetwork<Event>,
    tasks: Tasks,
    probes: Probes,
}

impl Site {
    /// An empty site. `seed` determines the random numbers of its clients.
    pub fn new(seed: u64) -> Site {
        let events = VirtualNetwork::default();
        Site {
            machines: BTreeMap::new(),
            system: System::new(events.clock(), seed),
            events,
            tasks: Tasks::default(),
            probes: Probes::default(),
        }
    }

    /// The clock of all machines and clients.
    pub fn clock(&self) -> Clock {
        self.events.clock()
    }

    /// The virtual time.
    pub fn now(&self) -> Time {
        self.events.now()
    }

    /// Starts a node, in place of any machine with the same address. `seed` must differ for each
    /// start.
    ///
    /// # Errors
    /// If the node refuses to start.
    pub fn start(&mut self, mut setup: Setup, seed: u64) -> Result<&mut Machine, StartError> {
        let address = setup.udp.listen;
        setup.node.clock = self.clock();
        let machine = Machine::start(setup, self.probes.clone(), seed)?;
        Ok(self
            .machines
            .entry(address)
            .insert_entry(machine)
            .into_mut())
    }

    /// Stops the machine at this address, or lets a silent one continue.
    pub fn set_state(&mut self, address: SocketAddr, state: State) {
        self.machines.get_mut(&address).expect("a machine").state = state;
    }

    /// Calls [`set_state`](Site::set_state) after this time.
    pub fn set_state_after(&mut self, time: Duration, address: SocketAddr, state: State) {
        (self.events).schedule(self.now() + time, Event::Change(address, state));
    }

    /// Makes `datagram` arrive after this time.
    pub fn carry(&mut self, time: Duration, datagram: Datagram) {
        self.carry_batch(time, vec![datagram]);
    }

    /// Makes these datagrams arrive together after this time.
    pub fn carry_batch(&mut self, time: Duration, batch: Vec<Datagram>) {
        (self.events).schedule(self.now() + time, Event::Arrival(batch));
    }

    /// Calls [`Scenario::on_timer`] with `number` after this time.
    pub fn set_timer(&mut self, time: Duration, number: usize) {
        (self.events).schedule(self.now() + time, Event::Timer(number));
    }

    /// Passes a datagram to its receiver. If its port is closed, a client that sent it is told so.
    pub fn deliver(&mut self, datagram: Datagram) {
        if datagram.is_probe() {
            return locked(&self.probes).deliver(datagram, &mut self.machines);
        }
        let Datagram { from, to, bytes } = datagram;
        let (now, parcel) = (self.now(), (from, vec![bytes]));
        match self.machines.get_mut(&to) {
            Some(machine) if matches!(machine.state, State::Runs | State::Paused) => {
                machine.arrive(now, parcel)
            }
            Some(machine) if machine.state == State::Killed => {
                self.system.report_closed_port(from, to);
            }
            Some(_) => {}
            None => self.system.deliver(to, parcel),
        }
    }

    /// Runs one machine or the tasks, and returns what they have sent.
    ///
    /// # Errors
    /// If nothing is due now, returns when something is.
    fn work(&mut self) -> Result<Vec<(SocketAddr, Parcel)>, Time> {
        if let Some(probe) = locked(&self.probes).sent.pop_front() {
            return Ok(vec![probe]);
        }
        let (now, mut due) = (self.now(), Time::NEVER);
        for (&from, machine) in &mut self.machines {
            if machine.state == State::Runs && machine.due() <= now {
                let sent = machine.work(now);
                return Ok(Vec::from_iter(sent.into_iter().map(|it| (from, it))));
            } else if machine.state == State::Runs {
                due = due.min(machine.due());
            }
        }
        for task in self.system.take_new_tasks() {
            self.tasks.add(task);
        }
        due = due.min(self.tasks.due());
        if now < due {
            return Err(due);
        }
        self.tasks.run(now);
        Ok(self.system.take_sent())
    }
}

/// A test on a [`Site`]. It plays the network, and so chooses all faults of datagrams.
pub trait Scenario: Sized {
    /// Its site.
    fn site(&mut self) -> &mut Site;

    /// Decides what becomes of a datagram that was sent. It is lost unless this method makes the
    /// site [`carry`](Site::carry) it.
    fn on_send(&mut self, datagram: Datagram);

    /// The same for the datagrams of one system call, which all have the same source and
    /// destination.
    fn on_send_batch(&mut self, batch: Vec<Datagram>) {
        batch.into_iter().for_each(|it| self.on_send(it));
    }

    /// Handles a timer that was [set](Site::set_timer).
    fn on_timer(&mut self, _number: usize) {}

    /// Handles a datagram that the site has carried.
    fn on_arrival(&mut self, datagram: Datagram) {
        self.site().deliver(datagram);
    }

    /// Lets time pass up to `until`, or until `is_done` holds. Returns whether it holds.
    fn run(&mut self, until: Time, mut is_done: impl FnMut(&mut Self) -> bool) -> bool {
        while !is_done(self) {
            match self.site().work() {
                Ok(sent) => {
                    for (from, (to, batch)) in sent {
                        let batch = batch.into_iter().map(|bytes| Datagram { from, to, bytes });
                        self.on_send_batch(batch.collect());
                    }
                }
                Err(due) => match self.site().events.advance(due.min(until)) {
                    Some(Event::Arrival(all)) => all.into_iter().for_each(|it| self.on_arrival(it)),
                    Some(Event::Timer(number)) => self.on_timer(number),
                    Some(Event::Change(address, state)) => self.site().set_state(address, state),
                    None if until < due => return false,
                    None => {}
                },
            }
        }
        true
    }

    /// Lets this much time pass.
    fn pass(&mut self, time: Duration) {
        let until = self.site().now() + time;
        self.run(until, |_| false);
    }

    /// Runs `body` as a task, and returns its result. Returns `None` if it takes more than `limit`.
    fn finish<T: Send + 'static>(
        &mut self,
        limit: Duration,
        body: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let ((sender, results), mut result) = (mpsc::channel(), None);
        self.site().system.spawn(move || drop(sender.send(body())));
        let until = self.site().now() + limit;
        self.run(until, |_| {
            result = results.try_recv().ok();
            result.is_some()
        });
        result
    }
}

//! raft-rs with a thread per node and channels between them.

use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use raft::eraftpb::Message;

use super::{LEADER, Node, TICK};
use crate::in_flight::Window;
use crate::stopwatch::now;
use crate::{Command, MeasuredCluster, NODES, REPLY_TIMEOUT, command, number};

/// The payload limit of a message in bytes. It can be large, because messages stay in the process.
const MAX_MESSAGE: u64 = 1 << 20;

/// The maximum number of inputs that a node reads from its channel before it processes a `Ready`.
const MAX_INPUTS: usize = 1024;

enum Input {
    Messages(Vec<Message>),
    Command(Command),
    End,
}

/// The threads of the nodes, and the channels to them.
pub struct Threads {
    inputs: Vec<Sender<Input>>,
    /// The numbers of the commands that the leader applied.
    replies: Receiver<Vec<u64>>,
    threads: Vec<JoinHandle<()>>,
    proposed: u64,
}

impl Threads {
    /// Starts the threads and waits for a leader.
    ///
    /// # Panics
    /// If a thread can't be started, or no leader is elected.
    pub fn start() -> Threads {
        let (inputs, inboxes): (Vec<_>, Vec<_>) = (0..NODES).map(|_| unbounded()).unzip();
        let (reply, replies) = unbounded();
        let (elected, leader) = bounded(1);
        let run = |(id, inbox): (u64, Receiver<Input>)| {
            let mut member = Member {
                id,
                node: Node::new(id, MAX_MESSAGE),
                peers: inputs.clone(),
                inbox,
                proposals: Vec::new(),
                reply: reply.clone(),
                elected: (id == LEADER).then(|| elected.clone()),
            };
            Builder::new()
                .name(format!("raft-rs {id}"))
                .spawn(move || member.run())
                .expect("a thread")
        };
        let threads = (1..=NODES).zip(inboxes).map(run).collect();
        leader.recv_timeout(REPLY_TIMEOUT).expect("a leader");
        Threads {
            inputs,
            replies,
            threads,
            proposed: 0,
        }
    }
}

impl MeasuredCluster for Threads {
    fn commit(&mut self, commands: u64, in_flight: usize) -> Duration {
        let first = self.proposed;
        self.proposed += commands;
        let begin = now();
        let mut window = Window::new(first..self.proposed, in_flight);
        while !window.is_over() {
            for number in window.open() {
                let input = Input::Command(command(number));
                self.inputs[0].send(input).expect("a node that runs");
            }
            let replies = self.replies.recv_timeout(REPLY_TIMEOUT).expect("a reply");
            replies.into_iter().for_each(|number| window.reply(number));
        }
        begin.elapsed()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        for input in &self.inputs {
            let _ = input.send(Input::End);
        }
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// One node on its thread.
struct Member {
    id: u64,
    node: Node,
    peers: Vec<Sender<Input>>,
    inbox: Receiver<Input>,
    /// The commands received in this iteration of the node's loop, to be proposed as one batch.
    proposals: Vec<Command>,
    reply: Sender<Vec<u64>>,
    /// The leader sends here once, when it is elected.
    elected: Option<Sender<()>>,
}

impl Member {
    fn run(&mut self) {
        if self.id == LEADER {
            self.node.campaign();
            self.work();
        }
        let mut next_tick = now() + TICK;
        loop {
            match self.inbox.recv_deadline(next_tick) {
                Ok(Input::End) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(input) => {
                    self.take(input);
                    for _ in 1..MAX_INPUTS {
                        match self.inbox.try_recv() {
                            Ok(Input::End) => return,
                            Ok(input) => self.take(input),
                            Err(_) => break,
                        }
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            self.node.propose(self.proposals.drain(..));
            next_tick = self.tick(next_tick);
            self.work();
        }
    }

    fn tick(&mut self, due: Instant) -> Instant {
        if now() < due {
            return due;
        }
        self.node.raft.tick();
        now() + TICK
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Messages(messages) => {
                for message in messages {
                    self.node.step(message);
                }
            }
            Input::Command(command) => self.proposals.push(command),
            Input::End => {}
        }
    }

    fn work(&mut self) {
        let mut replies = Vec::new();
        let peers = &self.peers;
        self.node.work(
            |messages| {
                let mut messages = messages.into_iter().peekable();
                // Batch consecutive messages to the same node into one channel send.
                while let Some(first) = messages.next() {
                    let to = first.to;
                    let mut together = vec![first];
                    while let Some(next) = messages.next_if(|next| next.to == to) {
                        together.push(next);
                    }
                    let _ = peers[to as usize - 1].send(Input::Messages(together));
                }
            },
            |command| replies.push(number(command)),
        );
        if self.id == LEADER && !replies.is_empty() {
            let _ = self.reply.send(replies);
        }
        if self.node.leads()
            && let Some(elected) = self.elected.take()
        {
            let _ = elected.send(());
        }
    }
}

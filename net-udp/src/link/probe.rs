//! One question to another machine about a process. It has a socket of its own, and never blocks.

use std::io::ErrorKind::{ConnectionRefused, ConnectionReset, WouldBlock};
use std::net::SocketAddr;
use std::{fmt, io};

use crate::authentication::Keys;
use crate::client::socket::ClientSocket;
use crate::codec::{self, STATUS_DATAGRAM};
use crate::socket::probe_port::Connection;

/// What a probe asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Question {
    /// How many elections has the process won?
    Elections,
    /// On which TCP port can it be probed?
    Port,
    /// Does this TCP port accept a connection?
    Connection,
}

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// No process listens on the port.
    Refused,
    /// `None` if the release of the process does not report the number.
    Elections(Option<u64>),
    /// `None` if the process has no such port.
    Port(Option<u16>),
    /// The TCP port is open.
    Connected,
    /// Nothing is known, for this reason.
    Failed(String),
}

/// A question, and the way that it takes.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Probe<'a> {
    /// What is asked.
    pub question: Question,
    /// The local address, with port 0.
    pub from: SocketAddr,
    /// The address that is asked.
    pub to: SocketAddr,
    /// The cluster number.
    pub cluster: u64,
    /// The keys of the node.
    pub keys: Option<&'a Keys>,
}

/// Returns the result of a probe if it has arrived. Dropping it ends the probe.
pub type OpenProbe = Box<dyn FnMut() -> Option<Finding> + Send>;

impl Finding {
    pub(crate) fn failed(why: impl fmt::Display) -> Finding {
        Finding::Failed(why.to_string())
    }

    pub(crate) fn of_connection(result: io::Result<()>) -> Finding {
        match result {
            Ok(()) => Finding::Connected,
            Err(error) if error.kind() == ConnectionRefused => Finding::Refused,
            Err(error) => Finding::failed(error),
        }
    }

    /// Windows reports a closed UDP port as a reset.
    fn of_udp_error(error: io::Error) -> Finding {
        match error.kind() {
            ConnectionRefused | ConnectionReset => Finding::Refused,
            _ => Finding::failed(error),
        }
    }

    /// A probe that has this result already.
    pub(crate) fn at_once(self) -> OpenProbe {
        Box::new(move || Some(self.clone()))
    }
}

impl Probe<'_> {
    /// Sends the question.
    pub(crate) fn begin(&self) -> OpenProbe {
        let failed = |why| Finding::of_connection(Err(why));
        let begun = match self.question {
            Question::Connection => self.connect().map_err(failed),
            _ => self.request().map_err(Finding::of_udp_error),
        };
        begun.unwrap_or_else(Finding::at_once)
    }

    fn connect(&self) -> io::Result<OpenProbe> {
        let connection = Connection::begin(self.from, self.to)?;
        Ok(Box::new(move || {
            connection.result().map(Finding::of_connection)
        }))
    }

    fn request(&self) -> io::Result<OpenProbe> {
        let (question, to, cluster) = (self.question, self.to, self.cluster);
        let mut socket = ClientSocket::connect(self.from, to, self.keys)?;
        socket.plain.udp.set_nonblocking(true)?;
        let buffer = &mut [0; STATUS_DATAGRAM];
        let request = match question {
            Question::Port => codec::encode_port_request(buffer, cluster),
            _ => codec::encode_disk_request(buffer, cluster),
        };
        socket.send(request, to)?;
        Ok(Box::new(move || {
            let answer = match socket.receive_answer(to) {
                Ok(answer) => answer?,
                Err(error) if error.kind() == WouldBlock => return None,
                Err(error) => return Some(Finding::of_udp_error(error)),
            };
            let finding = match question {
                Question::Port => codec::decode_port(&answer, cluster).map(Finding::Port),
                _ => codec::decode_elections(&answer, cluster).map(Finding::Elections),
            };
            Some(finding.unwrap_or_else(Finding::failed))
        }))
    }
}

//! Other systems than Linux choose the source address of a reply. They report nothing about the
//! datagrams of a socket that is not connected.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

pub(super) enum ReplyAddresses {}

impl ReplyAddresses {
    pub(super) fn of(_: &UdpSocket) -> Option<ReplyAddresses> {
        None
    }

    pub(super) fn receive(
        &self,
        _: &UdpSocket,
        _: &mut [u8],
        _: bool,
    ) -> io::Result<((usize, SocketAddr), Option<IpAddr>)> {
        match *self {}
    }

    pub(super) fn send(&self, _: &UdpSocket, _: &[u8], _: SocketAddr, _: IpAddr) -> bool {
        match *self {}
    }
}

pub(super) fn report_errors(_: &UdpSocket, _: bool) {}

pub(super) fn next_closed_port(_: &UdpSocket) -> Option<SocketAddr> {
    None
}

/// The caller must use the timeout of the socket.
pub(super) fn wait_for_event(_: &UdpSocket, _: Duration) -> Option<bool> {
    None
}

pub(super) fn is_congested(_: &UdpSocket) -> bool {
    false
}

/// On these systems, routers may divide datagrams by default.
pub(super) fn permit_fragments(_: &socket2::Socket) {}

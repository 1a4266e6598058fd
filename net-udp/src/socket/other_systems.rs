//! Other systems than Linux choose the source address of a reply. They report nothing about the
//! datagrams of a socket that is not connected, and pass one datagram in each call.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use super::{Batch, ReceivedBatch};

pub(super) fn report_own_addresses(_: &UdpSocket, _: bool) -> bool {
    false
}

pub(super) fn enable_offload(_: &UdpSocket) -> bool {
    false
}

pub(super) fn receive(_: &UdpSocket, _: &mut [u8], _: bool) -> io::Result<ReceivedBatch> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(super) fn send(
    _: &UdpSocket,
    _: Batch<'_>,
    _: SocketAddr,
    _: Option<IpAddr>,
) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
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

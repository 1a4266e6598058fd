//! Other systems tell a socket that is not connected nothing about the datagrams that it has sent.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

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

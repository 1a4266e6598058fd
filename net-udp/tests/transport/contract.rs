//! The transport follows the contract of `Transport`.

use biglock::contract::check_transport;

use crate::common::{LONG_TIMEOUT, addresses, bind};
use crate::samples::CLUSTER;

#[test]
fn the_transport_passes_the_check_for_all_transports() {
    let transports = [1, 2, 3].map(|id| bind(id, CLUSTER));
    let peers = addresses(&transports);
    check_transport(
        transports.map(|transport| transport.with_peers(peers.clone())),
        LONG_TIMEOUT,
    )
    .unwrap();
}

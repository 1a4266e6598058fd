//! A command writes its report in one call. A reader such as `grep -q` closes the pipe at its first
//! match, so a second write could fail, and with it a script that uses `pipefail`.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

use crate::cluster::Cluster;
use crate::process::biglock;

/// Runs a command whose standard output is a datagram socket, which keeps the writes apart.
#[track_caller]
fn assert_one_write(args: &[&str], succeeds: bool) {
    let (reader, writer) = UnixDatagram::pair().expect("a socket pair");
    let end = writer.try_clone().expect("a socket");
    let mut command = biglock(args);
    command.stdin(Stdio::null()).stdout(OwnedFd::from(writer));
    let (ended, writes) = std::thread::scope(|scope| {
        let writes = scope.spawn(|| {
            let mut buffer = vec![0; 1 << 16];
            let lengths = std::iter::repeat_with(|| reader.recv(&mut buffer).expect("a datagram"));
            Vec::from_iter(lengths.take_while(|length| *length > 0))
        });
        let ended = command.output();
        end.send(&[]).expect("a socket");
        (ended.expect("it runs"), writes.join().expect("no panic"))
    });
    assert_eq!(ended.status.success(), succeeds, "{args:?}: {ended:?}");
    assert_eq!(writes.len(), 1, "{args:?} wrote {writes:?} bytes");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs large datagrams")]
fn each_report_is_one_write() {
    let mut cluster = Cluster::start(2);
    // Together, the keys exceed the default size of a buffer, and so does the value.
    let (key, value) = ("k".repeat(5000), "line\n".repeat(2000) + "end");
    for key in ["a", &key, &key[1..]] {
        cluster.expect(&["put", key, &value], "");
    }
    let path = |name| cluster.dir.path().join(name).display().to_string();
    let [backup, other, restored, recovered, data] = ["b1", "b2", "n1", "n2", "1"].map(path);
    let (servers, timeout) = (
        format!("--servers={}", cluster.servers(2)),
        "--timeout-ms=30000",
    );
    for (format, file) in [(&[][..], &backup), (&["--json"], &other)] {
        for args in [
            &["get", "a"][..],
            &["list"],
            &["members"],
            &["snapshot"],
            &["backup", file],
        ] {
            assert_one_write(&[args, format, &[&servers, timeout]].concat(), true);
        }
    }
    let status = ["status", &cluster.addresses[0], timeout];
    for format in [&[][..], &["--json"], &["--metrics"]] {
        assert_one_write(&[&status, format].concat(), true);
    }
    let unused = &cluster.addresses[2];
    assert_one_write(&["status", unused, "--metrics", "--timeout-ms=100"], false);

    cluster.nodes.clear();
    assert_one_write(&["restore", &backup, "--check"], true);
    assert_one_write(&["restore", &backup, "--id=1", "--into", &restored], true);
    assert_one_write(
        &["recover", "--id=1", "--data", &data, "--into", &recovered],
        true,
    );
}

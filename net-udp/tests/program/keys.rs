//! `biglock keygen`, the refusal to run without keys, and errors about keys and variables.

use std::fs;
use std::os::unix::fs::MetadataExt;

use crate::cluster::Cluster;
use crate::process::{Ended, Program, biglock, run};

const TIMEOUT: &str = "--timeout-ms=30000";
const INSECURE: &str = "BIGLOCK_INSECURE";
const KEY_FILE: &str = "BIGLOCK_KEY_FILE";
const SERVERS: &str = "BIGLOCK_SERVERS";

/// Starts the program without the variable that lets the other tests run without keys.
fn start(variables: &[(&str, &str)], args: &[&str]) -> Program {
    let mut command = biglock(args);
    Program::start(command.env_remove(INSECURE).envs(variables.to_vec()))
}

fn run_with(variables: &[(&str, &str)], args: &[&str]) -> Ended {
    start(variables, args).ended()
}

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.dir.path().join(name).display().to_string()
}

#[test]
fn keygen_creates_a_private_file_that_works_and_never_overwrites_it() {
    let cluster = Cluster::reserve(1);
    let file = path(&cluster, "keys");
    let created = run(&["keygen", &file]);
    created.succeeded();
    let key = fs::read_to_string(&file).unwrap();
    assert!(!created.stdout.contains(key.trim()));
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
    run(&["keygen", &file]).failed_with(&[&file, "already exists"]);
    run(&["keygen", "-"]).failed_with(&["name a file"]);
    run(&["keygen", &path(&cluster, "missing/keys")]).failed_with(&["does not exist"]);
    assert_eq!(fs::read_to_string(&file).unwrap(), key);

    // A key file overrides the flag and the variable, even an invalid one.
    let _node = cluster.node(1, 1, &["--insecure", "--key-file", &file]);
    for insecure in ["", "1", "wrong"] {
        let variables = [
            (SERVERS, &*cluster.addresses[0]),
            (KEY_FILE, &file),
            (INSECURE, insecure),
        ];
        run_with(&variables, &["put", "a", "1", TIMEOUT]).succeeded();
        run_with(&variables, &["get", "a", "--insecure", TIMEOUT]).succeeded();
    }
}

#[test]
fn a_node_without_keys_needs_the_flag_or_on_loopback_the_variable() {
    let node = |listen, variables: &[(&str, &str)], flags: &[&str]| {
        let args = ["node", "--id=1", "--memory", "--peers=1=127.0.0.1:0"];
        start(variables, &[&args, flags, &["--listen", listen]].concat())
    };
    let (local, all) = ("127.0.0.1:0", "0.0.0.0:0");
    for (listen, variables, words) in [
        (local, &[][..], "--key-file"),
        (local, &[(INSECURE, "")], "--key-file"),
        (local, &[(INSECURE, "0")], "--key-file"),
        (local, &[(KEY_FILE, "keys")], "not read BIGLOCK_KEY_FILE"),
        (all, &[], "--key-file"),
        (all, &[(INSECURE, "1")], "only on loopback"),
    ] {
        let refused = node(listen, variables, &[]).ended();
        refused.gave_up(&["biglock keygen", "--insecure", words]);
    }
    node(local, &[(INSECURE, "1")], &[]).error_line(&["listens on"]);
    node(local, &[], &["--insecure"]).error_line(&["listens on"]);
}

#[test]
fn a_client_without_keys_needs_the_flag_the_variable_or_the_setting() {
    let cluster = Cluster::start(1);
    let (at, backup) = (&*cluster.addresses[0], path(&cluster, "backup"));
    for command in [
        &["put", "a", "1"][..],
        &["get", "a"],
        &["list"],
        &["members"],
        &["transfer", "1"],
        &["snapshot"],
        &["backup", &backup],
        &["ready", at],
    ] {
        let run = |insecure, flags: &[&str]| {
            let _ = fs::remove_file(&backup);
            let variables = [(SERVERS, at), (INSECURE, insecure)];
            run_with(&variables, &[command, flags, &[TIMEOUT]].concat())
        };
        run("", &[]).failed_with(&["biglock keygen", "--key-file", "--insecure"]);
        run("", &["--insecure"]).succeeded();
        run("1", &[]).succeeded();
    }
    for flags in [&[][..], &["--insecure"]] {
        run_with(&[], &[&["status", at, TIMEOUT], flags].concat()).succeeded();
    }

    let file = path(&cluster, "node.toml");
    let ready = |setting, insecure| {
        fs::write(&file, format!("listen = '{at}'\n{setting}")).unwrap();
        run_with(
            &[(INSECURE, insecure)],
            &["ready", "--config", &file, TIMEOUT],
        )
    };
    ready("", "").failed_with(&["--insecure"]);
    ready("", "1").succeeded();
    ready("insecure = true", "").succeeded();
}

#[test]
fn no_error_shows_a_key_that_is_given_in_place_of_a_path() {
    let cluster = Cluster::reserve(1);
    let (at, file) = (&*cluster.addresses[0], path(&cluster, "node.toml"));
    let node = [
        "--id=1",
        "--memory",
        "--listen",
        at,
        "--peers=1=127.0.0.1:0",
    ];
    for key in [
        "46f1c5a3d2b07e98c4416a0be5d92f7346f1c5a3d2b07e98c4416a0be5d92f73",
        "/kQ3v/Zr8Lw+Xn5T/pB2mHs7Yc1Dg9Fj4Ua6Ee0WiOo=",
        "--Q3v_Zr8Lw-Xn5T_pB2mHs7Yc1Dg9Fj4Ua6Ee0WiOo",
        "12345678901234567890123456789012",
    ] {
        let check = |variables: &[(&str, &str)], args: &[&str]| {
            let ended = run_with(variables, args);
            let is_shown = format!("{ended:?}").contains(&key[8..28]);
            assert!(!ended.status.success() && !is_shown, "{args:?}: {ended:?}");
            ended
        };
        let flag = format!("--key-file={key}");
        for command in [&["put", "--json", "a", "1"][..], &["status", "--json"]] {
            check(&[(SERVERS, at), (KEY_FILE, key)], command).failed_with(&[KEY_FILE]);
            check(&[(SERVERS, key)], command).failed_with(&[SERVERS]);
            check(&[(SERVERS, at)], &[command, &[&flag]].concat());
            check(
                &[(SERVERS, at)],
                &[command, &["--key-file", key, key]].concat(),
            );
        }
        check(&[(INSECURE, key)], &["ready", at]).failed_with(&[INSECURE]);
        check(&[], &["ready", &format!("--config={key}")]);
        for command in ["init", "node"] {
            check(&[], &[&[command, &flag][..], &node].concat());
            for value in ["'KEY'", "KEY", "'KEY", "['KEY']", "'a'\nkey-file = 'KEY'"] {
                fs::write(&file, format!("key-file = {}", value.replace("KEY", key))).unwrap();
                check(&[], &[&[command, "--config", &file][..], &node].concat());
            }
        }
    }
}

#[test]
fn an_error_about_a_variable_names_it_and_shows_stray_characters() {
    for (name, value, shown, stray) in [
        (KEY_FILE, "keys\r", r#""keys\r""#, "carriage return"),
        (KEY_FILE, "keys ", r#""keys ""#, "a space"),
        (KEY_FILE, "'keys'", "'keys'", "quotes"),
        (SERVERS, "\"1=127.0.0.1:1\"", "node ID", "quotes"),
        (
            SERVERS,
            "127.0.0.1:1\r127.0.0.1:2",
            r"1\r1",
            "carriage return",
        ),
        (INSECURE, "1\r", r#""1\r""#, "carriage return"),
        (INSECURE, " 1", r#"" 1""#, "a space"),
        (INSECURE, "'1'", "'1'", "quotes"),
        (INSECURE, "yes", "\"yes\"", "set it to 1"),
    ] {
        let ended = run_with(&[(SERVERS, "127.0.0.1:1"), (name, value)], &["get", "a"]);
        ended.failed_with(&[name, shown, stray]);
        assert!(!ended.stderr.contains('\r'), "{ended:?}");
    }
}

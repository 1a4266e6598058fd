mod rotation;

use super::*;

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";

#[test]
fn a_file_that_cannot_be_used_is_refused_with_its_reason() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys");
    let refused = |text: &[u8]| {
        fs::write(&file, text).unwrap();
        let error = Keys::read(&file).unwrap_err().to_string();
        assert!(error.contains(file.to_str().unwrap()), "{error}");
        error
    };
    assert!(refused(b"").contains("has no key"));
    assert!(refused(b"\n # none yet\n").contains("has no key"));
    assert!(refused(b"secret").contains("key 1 has 6 characters"));
    let second = format!("{OLD}\nsecret\n");
    assert!(refused(second.as_bytes()).contains("key 2 has 6 characters"));
    assert!(!refused(second.as_bytes()).contains("secret"));
    assert!(refused(&[7; 40]).contains("key 1 is not plain text"));
    let utf16: Vec<u8> = OLD.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(refused(&utf16).contains("key 1 is not plain text"));
    assert!(refused(format!("{OLD}\n").repeat(9).as_bytes()).contains("has 9 keys"));
    let missing = Keys::read(dir.path().join("missing")).unwrap_err();
    assert!(missing.to_string().starts_with("cannot read the key file"));
}

#[test]
fn keys_are_replaced_without_a_moment_in_which_nodes_refuse_each_other() {
    let files = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap().into_temp_path());
    fs::write(&files[0], OLD).unwrap();
    fs::write(&files[1], OLD).unwrap();
    let nodes = [&files[0], &files[1]].map(|file| Keys::read(&**file).unwrap());
    let understand_each_other = || {
        let signed = nodes.iter().map(|keys| keys.ring().sign(b"vote"));
        let mut pairs = signed.flat_map(|hash| nodes.iter().map(move |keys| (keys, hash)));
        pairs.all(|(keys, hash)| keys.ring().verify(b"vote", hash))
    };
    let steps = [
        format!("# old\r\n{OLD}\r\n\r\n{NEW}"),
        format!("{NEW}\n{OLD}\n"),
        NEW.into(),
    ];
    for step in steps {
        for (file, keys) in files.iter().zip(&nodes) {
            fs::write(file, &step).unwrap();
            assert!(keys.reload().unwrap());
            assert!(!keys.reload().unwrap());
            assert!(understand_each_other());
        }
    }
    assert!(
        !Keys::new([OLD])
            .unwrap()
            .ring()
            .verify(b"vote", nodes[0].ring().sign(b"vote"))
    );

    fs::write(&files[0], "").unwrap();
    nodes[0].reload().unwrap_err();
    assert!(
        understand_each_other(),
        "an invalid file must change nothing"
    );
}

#[test]
fn the_debug_format_does_not_show_keys() {
    let keys = Keys::new([OLD]).unwrap();
    assert_eq!(format!("{keys:?}"), "Keys { file: None, .. }");
}

#[test]
fn the_advice_on_permissions_also_works_for_a_process_that_does_not_own_the_file() {
    let (file, source) = (
        PathBuf::from("keys"),
        io::ErrorKind::PermissionDenied.into(),
    );
    let exposed = KeyError::Exposed {
        file: file.clone(),
        mode: 0o644,
    };
    for error in [exposed, KeyError::Unreadable { file, source }] {
        let text = error.to_string();
        for words in ["mode 640 and a group", "`fsGroup`", "on the host"] {
            assert!(text.contains(words), "{text}");
        }
    }
}

#[test]
fn each_generated_key_is_new() {
    let [first, second] = [(); 2].map(|()| Keys::generate().unwrap().ring());
    assert!(first != second);
}

#[test]
fn only_one_of_several_concurrent_calls_creates_a_key_file() {
    let dir = tempfile::tempdir().unwrap();
    let (file, start) = (&dir.path().join("keys"), &std::sync::Barrier::new(4));
    let create = || {
        start.wait();
        Keys::create(file)
    };
    let results = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(create));
        threads.map(|thread| thread.join().unwrap())
    });
    let mut created = Vec::new();
    for result in results {
        match result {
            Ok(keys) => created.push(keys.ring()),
            Err(why) => assert!(why.to_string().contains("already exists"), "{why}"),
        }
    }
    assert!(created == [Keys::read(file).unwrap().ring()]);
    assert_eq!(dir.path().read_dir().unwrap().count(), 1);
}

#[test]
fn an_error_shows_a_path_but_not_a_key_in_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().display();
    let errors = |path: &str| {
        let error = Keys::read(path).unwrap_err();
        format!("{error} {error:?}")
    };
    let base64 = "/kQ3v/Zr8Lw+Xn5T/pB2mHs7Yc1Dg9Fj";
    for key in [OLD, base64, "correct.horse.battery.staple.2027"] {
        for path in [
            key.into(),
            format!("\"{key}\"\r"),
            format!("KEY={key}"),
            format!("# see /etc/keys\n{key}\n{NEW}\n# see /etc/keys"),
        ] {
            assert!(!errors(&path).contains(&key[8..20]), "{path}");
        }
    }
    assert!(!errors(&format!("{dir}/{OLD}")).contains(OLD));
    let error = Keys::create(base64).unwrap_err();
    assert!(!format!("{error} {error:?}").contains(&base64[8..20]));
    for path in [
        "missing.keys".into(),
        "/missing/secrets/biglock/production-cluster.keys".into(),
        format!("{dir}/Missing/Secrets/Biglock/ProductionCluster.keys"),
    ] {
        let error = Keys::read(&path).unwrap_err().to_string();
        assert!(error.contains(&path), "{error}");
    }
}

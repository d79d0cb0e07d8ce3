//! Tests of loading settings.

use super::values::{ByteSize, Span};
use super::*;

/// A single member on loopback without TLS.
fn plain() -> Vec<(String, Vec<String>)> {
    let flag = |key: &str, value: &str| (key.to_string(), vec![value.to_string()]);
    vec![
        flag("insecure", "true"),
        flag("listen-client-urls", "http://127.0.0.1:2379"),
        flag("listen-peer-urls", "http://127.0.0.1:2380"),
    ]
}

fn with(
    file: &str,
    environment: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> Result<StoreConfig, ConfigError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store.yaml");
    fs::write(&path, file).unwrap();
    let own = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
        pairs
            .iter()
            .map(|(a, b)| (a.to_string(), b.to_string()))
            .collect()
    };
    let mut all = plain();
    all.extend(
        own(flags)
            .into_iter()
            .map(|(key, value)| (key, vec![value])),
    );
    load(&Sources {
        file: Some(path),
        environment: own(environment),
        flags: all,
    })
}

#[test]
fn each_source_wins_over_the_one_before() {
    let file = "name: from-file\nquota-backend-bytes: 1GiB\nelection-timeout: 2000\n";
    let variables = [
        ("TRIREME_NAME", "from-variable"),
        ("TRIREME_QUOTA_BACKEND_BYTES", "2GiB"),
    ];
    let config = with(file, &variables, &[("name", "from-flag")]).unwrap();
    assert_eq!(config.name, "from-flag");
    assert_eq!(config.quota_backend_bytes, ByteSize(2 << 30));
    assert_eq!(config.election_timeout.to_string(), "2s");
    assert_eq!(config.heartbeat_interval, Span::from_millis(150));
}

#[test]
fn lists_are_read_from_sequences_and_from_commas() {
    let file = "advertise-client-urls: [http://a:1, http://b:2]";
    let variables = [(
        "TRIREME_INITIAL_ADVERTISE_PEER_URLS",
        "http://a:3,http://b:4",
    )];
    let config = with(file, &variables, &[]).unwrap();
    let written: Vec<String> = config
        .advertise_client_urls
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(written, ["http://a:1", "http://b:2"]);
    assert_eq!(config.initial_advertise_peer_urls.len(), 2);
}

#[test]
fn misspelt_names_are_errors_with_a_suggestion() {
    let error = with("hartbeat-interval: 100ms", &[], &[])
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("`hartbeat-interval` in ")
            && error.ends_with("did you mean `heartbeat-interval`?"),
        "{error}"
    );
    let error = with("", &[("TRIREME_DATADIR", "/x")], &[])
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("TRIREME_DATADIR") && error.ends_with("did you mean TRIREME_DATA_DIR?"),
        "{error}"
    );
    let error = with("", &[("TRIREME_UNRELATED_THING", "1")], &[])
        .unwrap_err()
        .to_string();
    assert!(!error.contains("did you mean"), "{error}");
}

#[test]
fn other_and_empty_variables_are_passed_over() {
    with(
        "",
        &[
            ("TRIREME_ENDPOINTS", "x"),
            ("TRIREME_NAME", ""),
            ("PATH", "/bin"),
        ],
        &[],
    )
    .unwrap();
}

#[test]
fn a_wrong_value_names_setting_origin_and_fix() {
    let error = with("", &[("TRIREME_HEARTBEAT_INTERVAL", "soon")], &[])
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "heartbeat-interval (from TRIREME_HEARTBEAT_INTERVAL): `soon` is not a time span such as 100ms, 5s or 1h30m"
    );
    let error = with("listen-client-urls: {a: b}", &[], &[])
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("listen-client-urls (in "), "{error}");
}

#[test]
fn files_are_read_as_editors_save_them() {
    let load = |bytes: &[u8]| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, bytes).unwrap();
        load::<StoreConfig>(&Sources {
            file: Some(file.path().into()),
            ..Sources::default()
        })
    };
    let clean = load(b"name: 'no'\ninsecure: true\n").unwrap();
    let utf16 = "\u{feff}name: no\r\ninsecure: true\r\n".encode_utf16();
    assert_eq!(
        load(&Vec::from_iter(utf16.flat_map(u16::to_le_bytes))).unwrap(),
        clean
    );
    for text in [
        "\u{feff}name: no\ninsecure: true\n",
        "name: no\ninsecure: true\n---\n",
        "name: no\ninsecure: yes\n",
        "<<: {name: other, insecure: on}\nname: no\n",
    ] {
        assert_eq!(load(text.as_bytes()).unwrap(), clean, "{text}");
    }
    assert_eq!(load(b"name: 010\ninsecure: true").unwrap().name, "010");
    for text in [
        "insecure: true\n---\nname: a\n",
        "insecure: true\nname: a\nname: b\n",
    ] {
        assert!(
            matches!(load(text.as_bytes()), Err(ConfigError::Syntax { .. })),
            "{text}"
        );
    }
}

#[test]
fn text_is_read_as_it_was_typed() {
    for file in [
        "zone: 1.10 # 2\nleader-regions:\n- 1e3\n- 0x10\nmax-txn-ops: 0x10\nname: a:1",
        "%YAML 1.1\n---\nzone: 1.10\nleader-regions: [1e3, 0x10]\nmax-txn-ops: !!int 16\nname: a:1\n---\n",
        "{<<: {zone: 1.10}, leader-regions: [1e3,&n 0x10], max-txn-ops: *n, name: a:1}",
        r#"{"zone":1.10,"leader-regions":[1e3,"0x10"],"max-txn-ops":16,"name":"a:1"}"#,
    ] {
        let config = with(file, &[], &[]).unwrap();
        assert_eq!(config.zone, "1.10", "{file}");
        assert_eq!(config.leader_regions, ["1e3", "0x10"]);
        assert_eq!(config.max_txn_ops, 16);
        assert_eq!(config.name, "a:1");
    }
}

#[test]
fn a_boolean_is_no_value_for_optional_text() {
    let parse = |text: &str| crate::yaml::decode::<ServerConfig>(text.as_bytes());
    assert!(parse("ingress-image: 'false'").is_ok());
    assert!(parse("ingress-image: false").is_err());
}

#[test]
fn a_file_that_is_no_mapping_is_refused() {
    assert!(matches!(
        with("just words", &[], &[]),
        Err(ConfigError::Syntax { .. })
    ));
    assert!(matches!(
        with("a: [", &[], &[]),
        Err(ConfigError::Syntax { .. })
    ));
    assert!(with("# nothing but a comment", &[], &[]).is_ok());
    let missing = Sources {
        file: Some("/nonexistent/x.yaml".into()),
        ..Sources::default()
    };
    assert!(matches!(
        load::<StoreConfig>(&missing),
        Err(ConfigError::Read { .. })
    ));
}

#[test]
fn aliases_mean_their_setting() {
    let config = with(
        "client-ca-file: /x/ca.crt",
        &[("TRIREME_PEER_CLIENT_CA_FILE", "/y/ca.crt")],
        &[],
    )
    .unwrap();
    assert_eq!(
        config.trusted_ca_file.as_deref(),
        Some(Path::new("/x/ca.crt"))
    );
    assert_eq!(
        config.peer_trusted_ca_file.as_deref(),
        Some(Path::new("/y/ca.crt"))
    );
}

#[test]
fn edit_distance() {
    assert_eq!(distance("kitten", "sitting"), 3);
    assert_eq!(distance("", "abc"), 3);
}

#[test]
fn an_invalid_assignment_names_the_setting_and_no_flag() {
    let sources = Sources::of_flags(&[("emulated-version", "1.35")]);
    let error = assigned::<ServerConfig>(&sources).unwrap_err().to_string();
    assert!(
        error.starts_with("emulated-version (on the command line): "),
        "{error}"
    );
}

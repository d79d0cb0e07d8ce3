//! Changes in the directories of real masters.

use std::fs;
use std::path::Path;

use super::*;
use crate::backup::Secret;
use crate::master::{Master, Ports, Shared, Start};

const WEBHOOK: &str = "authentication-token-webhook-config-file";

fn master(root: &Path, name: &str, shared: &Shared) -> Directory {
    let master = Master {
        dir: root.join(name),
        data_dir: root.join("data"),
        name: name.into(),
        address: "10.0.0.1".into(),
        names: Vec::new(),
        ports: Ports::default(),
        control_plane: None,
        settings: Vec::new(),
    };
    master.create(shared, Start::Found).unwrap();
    Directory::open(&master.dir).unwrap()
}

fn update(on: &Directory, key: &str, value: Option<&str>, version: u64) -> [Update; 1] {
    let payload = Payload::read(on.path(), key, value.map(Into::into)).unwrap();
    [Update {
        key: key.into(),
        version,
        payload,
    }]
}

fn setting(of: &Directory, key: &str) -> Setting {
    let (_, snapshot) = of.current().unwrap();
    assert_eq!(snapshot.problem, None);
    snapshot.published(&Secret::parse(&[b'0'; 64]).unwrap())[key].clone()
}

#[test]
fn files_travel_with_those_that_they_name_and_compare_equal_anywhere() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let a = master(root, "a", &Shared::default());
    fs::create_dir(root.join("token")).unwrap();
    fs::write(root.join("token/hook"), "private").unwrap();
    fs::write(
        root.join("hook"),
        "tokenFile: token/hook\nclient-key: a/pki/kubelet-client.key",
    )
    .unwrap();
    a.commit(&update(&a, WEBHOOK, root.join("hook").to_str(), 4), 1, 4)
        .unwrap();

    let b = master(root, "b", &Shared::default());
    b.commit(
        &update(&a, WEBHOOK, Some(&setting(&a, WEBHOOK).value), 5),
        1,
        5,
    )
    .unwrap();
    assert_eq!(setting(&a, WEBHOOK).digest, setting(&b, WEBHOOK).digest);
    let copy = setting(&b, WEBHOOK).value;
    assert!(
        fs::read_to_string(&copy)
            .unwrap()
            .contains("/b/pki/kubelet-client.key")
    );

    let (_, running) = b.current().unwrap();
    fs::write(Path::new(&copy).with_file_name("_hook"), "edited").unwrap();
    assert_ne!(setting(&a, WEBHOOK).digest, setting(&b, WEBHOOK).digest);
    assert_eq!(b.current().unwrap().1.needing_restart(&running), [WEBHOOK]);
    fs::write(&copy, "tokenFile: hook").unwrap();
    assert!(b.current().unwrap().1.problem.unwrap().contains("cycle"));
}

#[test]
fn only_a_commit_changes_the_settings_and_a_later_master_inherits_it() {
    let root = tempfile::tempdir().unwrap();
    let a = master(root.path(), "a", &Shared::default());
    let (key, file) = ("token-auth-file", root.path().join("tokens"));
    fs::write(&file, "private,u,1").unwrap();
    let copy = |version| {
        a.path()
            .join(format!("files/settings/{key}.{version}/tokens"))
    };
    let before = Shared::read(a.path()).unwrap();
    a.stage(&update(&a, key, file.to_str(), 1)).unwrap();
    assert_eq!(a.candidate().unwrap().0.api.token_auth_file, Some(copy(1)));
    assert_eq!(Shared::read(a.path()).unwrap(), before);
    a.discard().unwrap();
    assert!(!copy(1).exists());

    for version in [2, 3, 3] {
        a.commit(&update(&a, key, file.to_str(), version), 9, version)
            .unwrap();
    }
    assert!(!copy(2).exists() && copy(3).exists());
    let b = master(root.path(), "b", &Shared::read(a.path()).unwrap());
    let applied = b.applied().unwrap();
    assert_eq!((applied.version_in(9), applied.version_in(8)), (3, 0));
    assert_eq!(setting(&a, key).digest, setting(&b, key).digest);

    a.commit(&update(&a, key, None, 4), 9, 4).unwrap();
    assert!(!setting(&a, key).is_set && !copy(3).exists() && file.exists());
}

#[test]
fn overridden_and_local_settings_and_a_damaged_record_are_errors() {
    let root = tempfile::tempdir().unwrap();
    let a = master(root.path(), "a", &Shared::default());
    fs::write(a.path().join("server.env"), "TRIREME_EVENT_TTL=3h").unwrap();
    let a = Directory::open(a.path()).unwrap();
    let stage = |key| a.stage(&update(&a, key, Some("2h"), 1));
    assert!(matches!(
        stage("event-ttl"),
        Err(ChangeError::Overridden(_))
    ));
    for key in ["name", "trial", "from-a-later-release"] {
        assert!(
            matches!(stage(key), Err(ChangeError::NotShared(_))),
            "{key}"
        );
    }
    for text in ["", "{}", r#"{"format":2,"cluster":1,"version":1}"#] {
        fs::write(a.path().join(APPLIED_FILE), text).unwrap();
        assert!(
            matches!(a.applied(), Err(ChangeError::Applied(_))),
            "{text}"
        );
    }
}

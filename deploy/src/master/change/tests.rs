//! Changes in the directories of real masters.

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::backup::{SealedKeys, Secret};
use crate::master::{Master, Ports, Shared, Start};

const WEBHOOK: &str = "authentication-token-webhook-config-file";
const KEYS: &str = "upgrade-public-keys";
const TTL: &str = "event-ttl";
/// What release 0.2.0 stored for `config set event-ttl=2h` and `config unset event-ttl`, with the backup secret 1.
const SET_BY_0_2_0: &str = "VFJJUktFWTF+COlwDqL3skTrQhQdT2wiXO7figwJd+QWNZLsu9gKP51Fdq7k89NcZSvhngfuesYMlqh+2XBy\
    V9uiE1sAC+DFwANIpO0B+hozLIp7rv4vHKGwoy5SF76lxmQ7kkJnPPVtV7CMQ54MjMo7CDizf7/rxNhnbVt4Svj6DfN4/8Y=";
const UNSET_BY_0_2_0: &str = "VFJJUktFWTF+COlwDqL3svoC0ForMh0supYMEfA/hKe+z8ErfXFHj1mEcwNfaNzxaxwZVtXtrBfxa/LHKro8\
    ADpDGKPnoq/MHvrNhe4mxqa6odE+QwJUq/XsTAur7b9GUgY0bPOvX46B7vfJko3MY7iMDoG8Eg==";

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

fn slot(cluster: u64, key: &str, version: u64) -> Slot {
    Slot {
        cluster,
        key: key.into(),
        version,
    }
}

fn commit_sealed(on: &Directory, slot: Slot, sealed: &[u8]) -> Result<(), ChangeError> {
    let (payload, _) = Payload::open(on.path(), &slot, sealed.into())?;
    let update = Update {
        key: slot.key,
        version: slot.version,
        payload,
    };
    on.commit(&[update], slot.cluster, slot.version)
}

#[track_caller]
fn assert_replayed(on: &Directory, slot: Slot, sealed: &[u8]) {
    let result = commit_sealed(on, slot, sealed);
    assert!(matches!(result, Err(ChangeError::Replayed)), "{result:?}");
}

#[test]
fn a_value_opens_only_for_its_cluster_setting_and_version() {
    let root = tempfile::tempdir().unwrap();
    let a = master(root.path(), "a", &Shared::default());
    let secret = Secret::ensure(a.path()).unwrap();
    let seal = |value: Option<&str>, version| {
        let payload = Payload::read(a.path(), KEYS, value.map(Into::into)).unwrap();
        let payload = payload.bound_to(&slot(9, KEYS, version));
        payload.seal(&secret).unwrap()
    };
    let key = "RWSrUONxJgp9r1jc9WH8xcuosIZYmOgDMb7woEO0N+tiFBOozHxB7Pvw";
    commit_sealed(&a, slot(9, KEYS, 4), &seal(Some(key), 4)).unwrap();
    let removal = seal(None, 5);
    for other in [slot(8, KEYS, 5), slot(9, TTL, 5), slot(9, KEYS, 6)] {
        assert_replayed(&a, other, &removal);
    }
    let of_backup = SealedKeys::of_master(a.path()).unwrap();
    assert_replayed(&a, slot(9, TTL, 5), of_backup.as_bytes());
    assert!(setting(&a, KEYS).is_set);

    // 0.2.0 opens a value as the keys of a backup, and reseals what it has read.
    let read = SealedKeys::from_bytes(removal)
        .unwrap()
        .open(&secret)
        .unwrap();
    assert_eq!(
        read.settings["sealed-for"],
        "0000000000000009/upgrade-public-keys/5"
    );
    let resealed = SealedKeys::seal(&read, &secret).unwrap();
    commit_sealed(&a, slot(9, KEYS, 5), resealed.as_bytes()).unwrap();
    assert!(!setting(&a, KEYS).is_set);
}

#[test]
fn values_of_0_2_0_open_but_never_for_the_upgrade_keys() {
    let root = tempfile::tempdir().unwrap();
    let a = master(root.path(), "a", &Shared::default());
    fs::write(Secret::path(a.path()), format!("{:064}", 1)).unwrap();
    let set = STANDARD.decode(SET_BY_0_2_0).unwrap();
    let unset = STANDARD.decode(UNSET_BY_0_2_0).unwrap();
    commit_sealed(&a, slot(9, TTL, 1), &set).unwrap();
    assert_eq!(setting(&a, TTL).value, "2h0m0s");
    commit_sealed(&a, slot(9, TTL, 2), &unset).unwrap();
    assert!(!setting(&a, TTL).is_set);

    assert_replayed(&a, slot(9, WEBHOOK, 3), &set);
    for sealed in [set, unset] {
        assert_replayed(&a, slot(9, KEYS, 3), &sealed);
    }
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

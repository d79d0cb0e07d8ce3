//! Tests of creating masters and renewing their certificates.

use std::fs::File;

use nix::fcntl::{Flock, FlockArg};

use super::create::{GOAWAY_CHANCE, UNFINISHED};
use super::*;
use crate::join::bundle::Bundle;

fn master(dir: &Path, name: &str) -> Master {
    Master {
        dir: dir.join(name),
        data_dir: dir.join("data"),
        name: name.into(),
        address: format!("10.0.0.{}", name.as_bytes()[0] - b'a' + 1),
        names: vec!["api.example.com".into()],
        ports: Ports::default(),
        control_plane: None,
        settings: Vec::new(),
    }
}

fn bundle_of(master: &Master) -> Bundle {
    Bundle {
        names: vec![master.name.clone()],
        peer_urls: vec![master.peer_url().to_string()],
        shared: Shared::read(&master.dir).unwrap(),
    }
}

#[test]
fn a_second_master_trusts_and_is_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second) = (master(dir.path(), "a"), master(dir.path(), "b"));
    first.found().unwrap();
    assert!(matches!(first.found(), Err(MasterError::Exists(_))));
    let bundle = bundle_of(&first);
    assert_eq!(bundle.shared.control_plane, None);
    second.join(&bundle).unwrap();
    let read = |path: PathBuf| std::fs::read(path).unwrap();
    for name in [
        "ca.key",
        "api-ca.crt",
        "front-proxy-ca.key",
        SERVICE_ACCOUNT_KEY,
    ] {
        assert_eq!(
            read(first.pki().join(name)),
            read(second.pki().join(name)),
            "{name}"
        );
    }
    assert_ne!(
        read(first.pki().join("api.crt")),
        read(second.pki().join("api.crt"))
    );
    let config = settings(&second.dir).unwrap();
    assert_eq!(config.store.join, [first.peer_url()]);
    assert_eq!(config.api.goaway_chance, GOAWAY_CHANCE);
    let signer = &config.control_plane.controllers.cluster_signing_key_file;
    assert_eq!(*signer, Some(second.pki().join("api-ca.key")));
    assert_eq!(
        settings(&first.dir).unwrap().store.advertise_client_urls,
        [first.client_url()]
    );
    let text = std::fs::read_to_string(first.kubeconfig()).unwrap();
    assert!(text.contains("https://10.0.0.1:6443"));
    let mut evil = bundle;
    evil.shared.files.insert("../x.key".into(), Vec::new());
    assert!(matches!(
        master(dir.path(), "c").join(&evil),
        Err(MasterError::Settings(_))
    ));
}

#[test]
fn a_second_master_encrypts_as_the_first_does() {
    use std::os::unix::fs::PermissionsExt;

    let dir = tempfile::tempdir().unwrap();
    let (first, second) = (master(dir.path(), "a"), master(dir.path(), "b"));
    first.found().unwrap();
    let configured = |dir| settings(dir).unwrap().api.encryption_provider_config;
    let by_default = Some(first.pki().join(ENCRYPTION_FILE));
    assert_eq!(configured(&first.dir), by_default);
    let mut bundle = bundle_of(&first);
    let keys = dir.path().join("keys.yaml");
    std::fs::write(&keys, "keys").unwrap();
    let key = "encryption-provider-config";
    bundle.shared.set(key, keys.to_str().into()).unwrap();
    second.join(&bundle).unwrap();
    let path = configured(&second.dir).unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), b"keys");
    let mode = path.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, files::SECRET);
}

#[test]
fn an_attempt_that_fails_does_not_stand_in_the_way_of_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let master = master(dir.path(), "a");
    let wrong = Master {
        name: "a b".into(),
        ..master.clone()
    };
    assert!(matches!(wrong.found(), Err(MasterError::Config(_))));
    let wrong = Master {
        address: "10.0.0.1:6443".into(),
        ..master.clone()
    };
    assert!(matches!(wrong.found(), Err(MasterError::Address(..))));
    master.found().unwrap();
}

#[test]
fn an_attempt_that_was_killed_is_begun_anew_and_nobody_elses_files_are() {
    let dir = tempfile::tempdir().unwrap();
    let master = master(dir.path(), "a");
    let left = master.pki().join("ca.key");
    std::fs::create_dir_all(master.pki()).unwrap();
    std::fs::write(&left, "half").unwrap();
    assert!(matches!(master.found(), Err(MasterError::Exists(_))));
    std::fs::write(master.dir.join(UNFINISHED), "").unwrap();
    let busy = File::open(&master.dir).unwrap();
    let busy = Flock::lock(busy, FlockArg::LockExclusive).unwrap();
    assert!(matches!(master.found(), Err(MasterError::Busy(_))));
    drop(busy);
    master.found().unwrap();
    assert_ne!(std::fs::read_to_string(&left).unwrap(), "half");
    assert!(matches!(master.found(), Err(MasterError::Exists(_))));
}

#[test]
fn a_former_member_does_not_come_back_as_if_it_had_joined() {
    let dir = tempfile::tempdir().unwrap();
    let first = master(dir.path(), "a");
    first.found().unwrap();
    let bundle = bundle_of(&first);
    let second = master(dir.path(), "b");
    std::fs::create_dir_all(second.data_dir.join("wal")).unwrap();
    assert!(matches!(second.join(&bundle), Err(MasterError::Data(_))));
    let twin = master(&dir.path().join("c"), "a");
    assert!(matches!(twin.join(&bundle), Err(MasterError::Named(_))));
}

#[test]
fn the_administrators_kubeconfig_is_renewed_with_the_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let master = master(dir.path(), "a");
    master.found().unwrap();
    let text = || std::fs::read_to_string(master.kubeconfig()).unwrap();
    let before = text();
    assert_eq!(
        renew(&master.dir, SystemTime::now()).unwrap(),
        Vec::<String>::new()
    );
    assert_eq!(text(), before);
    let later = SystemTime::now() + LEAF_LIFE * 3 / 4;
    assert!(
        renew(&master.dir, later)
            .unwrap()
            .contains(&ADMINISTRATOR.into())
    );
    assert_ne!(text(), before);
    let wanted = master.administrator().unwrap().text();
    assert_eq!(text(), wanted);
}

#[test]
fn the_address_of_the_control_plane_is_handed_on() {
    let dir = tempfile::tempdir().unwrap();
    let told: Url = "https://api.example.com:6443".parse().unwrap();
    let first = Master {
        control_plane: Some(told.clone()),
        ..master(dir.path(), "a")
    };
    first.found().unwrap();
    let bundle = bundle_of(&first);
    assert_eq!(bundle.shared.control_plane, Some(told.to_string()));
}

//! Tests of creating masters and renewing their certificates.

use std::fs::File;

use nix::fcntl::{Flock, FlockArg};

use super::create::{GOAWAY_CHANCE, UNFINISHED};
use super::*;
use crate::join::bundle::Bundle;
use crate::pki::{Authority, front_proxy};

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
        client_urls: vec![master.client_url().to_string()],
        shared: Shared::read(&master.dir).unwrap(),
        level: 0,
    }
}

/// The settings with which the API server of a master runs.
fn running(master: &Master) -> config::ApiConfig {
    let mut api = settings(&master.dir).unwrap().api;
    front_proxy::complete(&mut api).unwrap();
    api
}

#[test]
fn a_bundle_has_no_front_proxy_and_no_copy_of_a_rotated_file() {
    let dir = tempfile::tempdir().unwrap();
    let first = master(dir.path(), "a");
    first.found().unwrap();
    let mut api = running(&first);
    api.kubelet_certificate_authority = Some(first.pki().join("api-ca.crt"));
    // Collecting must not depend on the state of these files, nor change them.
    std::fs::remove_file(first.pki().join("front-proxy-client.key")).unwrap();
    let flags = config::listed(&api).into_iter().collect();
    let mut shared = Bundle::collect(&first.dir, Vec::new(), &flags)
        .unwrap()
        .shared;
    let flag = shared.settings.remove("kubelet-certificate-authority");
    assert_eq!(flag.unwrap(), "pki/api-ca.crt");
    assert_eq!(shared, Shared::read(&first.dir).unwrap());
}

#[test]
fn a_start_drops_frozen_front_proxy_files_and_keeps_the_operators() {
    let dir = tempfile::tempdir().unwrap();
    let first = master(dir.path(), "a");
    first.found().unwrap();
    running(&first);
    let own = dir.path().join("kubernetes/pki");
    let request = Request {
        life: LEAF_LIFE * 2,
        ..front_proxy::request()
    };
    let authority = Authority::open_or_create(&own, front_proxy::AUTHORITY, "own").unwrap();
    authority
        .ensure(&own, front_proxy::CLIENT, &request)
        .unwrap();

    for (name, source, is_frozen) in [("b", first.pki(), true), ("c", own, false)] {
        let (joiner, mut bundle) = (master(dir.path(), name), bundle_of(&first));
        let none = config::ApiConfig::default();
        let copied = config::differing(&front_proxy::settings(none.clone(), &source), &none);
        for (key, value) in copied.unwrap() {
            bundle.shared.set(&key, value).unwrap();
        }
        joiner.join(&bundle).unwrap();
        let written = || settings(&joiner.dir).unwrap().api;
        let copy = written().proxy_client_key_file.unwrap();
        let trusted = running(&joiner).requestheader_client_ca_file.unwrap();
        assert_eq!(trusted.starts_with(joiner.pki()), is_frozen, "{name}");

        let directory = change::Directory::open(&joiner.dir).unwrap();
        assert_eq!(directory.repair().unwrap(), is_frozen);
        assert_eq!(written() == front_proxy::without(written()), is_frozen);
        assert_eq!(copy.exists(), !is_frozen);
        assert!(!directory.repair().unwrap());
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
        renew(&master.dir, SystemTime::now()).unwrap().names,
        Vec::<String>::new()
    );
    assert_eq!(text(), before);
    let later = SystemTime::now() + LEAF_LIFE * 3 / 4;
    assert!(
        renew(&master.dir, later)
            .unwrap()
            .names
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

fn write(path: &Path, text: &str) -> String {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
    path.display().to_string()
}

#[test]
fn settings_and_the_files_that_they_name_reach_a_joining_master() {
    let dir = tempfile::tempdir().unwrap();
    let outside = dir.path().join("outside");
    write(&outside.join("ca.pem"), "authority");
    let kubeconfig = "clusters:\n- cluster: {certificate-authority: ../ca.pem}\n";
    let kubeconfig = write(&outside.join("hook/kubeconfig"), kubeconfig);
    let authorization = format!(
        "authorizers:\n- {{name: 'no', webhook: {{connectionInfo: {{kubeConfigFile: {kubeconfig}}}}}}}\n"
    );
    write(&outside.join("manifests/a.yaml"), "kind: A");
    let mut first = master(dir.path(), "a");
    first.settings = [
        (
            "authorization-config",
            write(&outside.join("authz.yaml"), &authorization),
        ),
        (
            "audit-policy-file",
            write(&first.dir.join("audit.yaml"), "# rules"),
        ),
        (
            "manifests-dir",
            outside.join("manifests").display().to_string(),
        ),
        ("election-timeout", "2s".into()),
        ("memory-budget", "99MiB".into()),
    ]
    .map(|(key, value)| (key.to_string(), value))
    .into();
    first.found().unwrap();
    write(
        &first.dir.join("server.env"),
        "# TRIREME_X=1\nTRIREME_CLUSTER_NAME=\"blue\"\n",
    );
    let bundle = bundle_of(&first);
    assert_eq!(bundle.shared.names, ["api.example.com"]);
    std::fs::remove_dir_all(&outside).unwrap();
    let error = Shared::read(&first.dir).unwrap_err().to_string();
    assert!(error.contains("outside"), "{error}");

    let second = master(dir.path(), "b");
    let own = second.dir.join("audit.yaml");
    write(&own, "# other rules");
    assert!(matches!(second.join(&bundle), Err(MasterError::Differs(_))));
    assert_eq!(std::fs::read_dir(&second.dir).unwrap().count(), 1);
    std::fs::remove_file(&own).unwrap();
    second.join(&bundle).unwrap();

    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let config = settings(&second.dir).unwrap();
    let ours = settings(&first.dir).unwrap();
    assert_eq!(config.store.election_timeout, ours.store.election_timeout);
    assert_ne!(config.store.memory_budget, ours.store.memory_budget);
    assert_eq!(config.control_plane.controllers.cluster_name, "blue");
    assert_eq!(config.api.audit_policy_file.as_ref(), Some(&own));
    assert_eq!(read(&own), "# rules");
    assert_eq!(
        read(&config.control_plane.manifests_dir.unwrap().join("a.yaml")),
        "kind: A"
    );
    let authorization: serde_json::Value = read(&config.api.authorization_config.unwrap())
        .parse()
        .unwrap();
    let authorizer = &authorization["authorizers"][0];
    assert_eq!(authorizer["name"], "no");
    let kubeconfig = Path::new(
        authorizer["webhook"]["connectionInfo"]["kubeConfigFile"]
            .as_str()
            .unwrap(),
    );
    assert!(read(kubeconfig).contains(": ../ca.pem}"));
    assert_eq!(read(&kubeconfig.with_file_name("../ca.pem")), "authority");
    assert_eq!(
        Shared::read(&second.dir).unwrap().settings,
        bundle.shared.settings
    );
}

#[test]
fn every_setting_that_is_a_path_is_copied_or_local() {
    // Paths that a master writes to.
    let outputs = ["audit-log-path"];
    for key in config::keys::<ServerConfig>() {
        let is_path = ["-file", "-dir", "-path", "-key", "-certificate"]
            .iter()
            .any(|end| key.ends_with(end));
        let setting = <ServerConfig as config::Declared>::setting(&key).unwrap();
        let is_path = is_path || setting.value_name == "FILE";
        let is_known =
            shared::names_file(&key) || shared::is_local(&key) || outputs.contains(&&*key);
        assert!(!is_path || is_known, "{key}: is it shared or local?");
    }
}

#[test]
fn imported_authorities_are_checked_and_used() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second) = (master(dir.path(), "a"), master(dir.path(), "b"));
    first.found().unwrap();
    let import = || {
        let mut shared = Shared::default();
        shared.import_authorities(&first.pki()).map(|()| shared)
    };
    second.create(&import().unwrap(), Start::Found).unwrap();
    for name in [
        "ca.crt",
        "peer-ca.crt",
        "api-ca.crt",
        "front-proxy-ca.crt",
        SERVICE_ACCOUNT_KEY,
    ] {
        let read = |master: &Master| std::fs::read(master.pki().join(name)).unwrap();
        assert_eq!(read(&first), read(&second), "{name}");
    }
    for (from, to, message) in [
        ("ca.key", "api-ca.key", "is not the key of"),
        ("ca.crt", "api-ca.key", "no unencrypted private key"),
        ("api.crt", "api-ca.crt", "not a CA"),
        ("api.key", "api-ca.crt", "no certificate"),
    ] {
        std::fs::copy(first.pki().join(from), first.pki().join(to)).unwrap();
        let error = import().unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn the_api_url_of_an_earlier_release_outlives_its_admin_kubeconfig() {
    let dir = tempfile::tempdir().unwrap();
    let url = "https://balancer.example.com:443";
    let master = Master {
        control_plane: url.parse().ok(),
        ..master(dir.path(), "a")
    };
    master.found().unwrap();
    std::fs::remove_file(master.pki().join("local.kubeconfig")).unwrap();
    let start = || follow_settings(&settings(&master.dir).unwrap()).unwrap();
    let shared = || Shared::read(&master.dir).unwrap().control_plane.unwrap();
    assert_eq!(shared(), url);
    start();

    std::fs::write(master.kubeconfig(), "[").unwrap();
    start();
    assert_eq!(shared(), url);
    std::fs::remove_file(master.kubeconfig()).unwrap();
    start();
    assert_eq!(admin_entry(&master.dir).unwrap().server, url);
    assert!(!master.kubeconfig().exists());
}

#[test]
fn the_api_url_follows_the_virtual_ip() {
    let dir = tempfile::tempdir().unwrap();
    let mut master = master(dir.path(), "a");
    master.settings.push(("vip".into(), "10.0.0.100".into()));
    master.found().unwrap();
    let mut config = settings(&master.dir).unwrap();
    for (vip, host) in [
        ("10.0.0.100", "10.0.0.100"),
        ("10.0.0.200", "10.0.0.200"),
        ("", "10.0.0.1"),
    ] {
        config.vip.vip = vip.parse().ok();
        follow_settings(&config).unwrap();
        let entry = admin_entry(&master.dir).unwrap();
        assert_eq!(entry.server, format!("https://{host}:6443"));
        assert!(
            std::fs::read_to_string(master.kubeconfig())
                .unwrap()
                .contains(&entry.server)
        );
    }
}

//! A master's files through the phases of a rotation.

use std::collections::BTreeSet;

use super::*;
use crate::keys::keyring;
use crate::keys::local::Local;
use crate::keys::ring::{Kind, Plan, Report};
use crate::master::{Master, Ports};
use crate::pki::Authority;

fn next(ring: &Ring) -> Ring {
    let report = Report {
        acknowledged: true,
        held: ring.keys.iter().cloned().collect(),
        ..Report::default()
    };
    match ring.plan(&[Some(&report)]) {
        Plan::Advance(next) => next,
        other => panic!("{other:?}"),
    }
}

fn started(dir: &Path) -> Master {
    let master = Master {
        dir: dir.join("a"),
        data_dir: dir.join("data"),
        name: "a".into(),
        address: "10.0.0.1".into(),
        names: Vec::new(),
        ports: Ports::default(),
        control_plane: None,
        settings: Vec::new(),
    };
    master.found().unwrap();
    front_proxy::complete(&mut master::settings(&master.dir).unwrap().api).unwrap();
    master
}

/// The names and contents of the files in `pki` that have a private key.
fn private_keys(dir: &Path) -> BTreeSet<String> {
    let paths = std::fs::read_dir(dir.join("pki")).unwrap();
    let paths = paths.map(|entry| entry.unwrap().path());
    let texts = paths.map(|path| format!("{path:?} {}", std::fs::read_to_string(&path).unwrap()));
    texts.filter(|text| text.contains("PRIVATE KEY")).collect()
}

#[test]
fn every_key_of_a_new_master_is_listed_and_the_operators_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let master = started(dir.path());
    let mut config = master::settings(&master.dir).unwrap();
    let manual = |config: &ServerConfig, variables: &[String]| {
        let inventory = Local::of(config, None).unwrap().inventory(variables, None);
        Vec::from_iter(inventory.manual)
    };
    assert_eq!(manual(&config, &["HOME".into()]), Vec::<String>::new());

    let own = master.pki().join("own.key");
    std::fs::copy(master.pki().join("api.key"), &own).unwrap();
    config.api.token_auth_file = Some("/tokens.csv".into());
    let expected = [
        "any credentials in /tokens.csv (token-auth-file)".to_string(),
        format!("the private key in {}", own.display()),
        "the variable AWS_SECRET_ACCESS_KEY".into(),
    ];
    assert_eq!(manual(&config, &["AWS_SECRET_ACCESS_KEY".into()]), expected);
}

#[test]
fn a_start_completes_an_interrupted_change_of_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let pki = started(dir.path()).pki();
    let text = |name: &str| std::fs::read_to_string(pki.join(name)).unwrap();
    let (journal, peer_key) = (pki.join("peer.next"), text("peer.key"));
    std::fs::write(&journal, text("api.key") + &text("store.crt")).unwrap();
    rotation::finish_interrupted(&pki).unwrap_err();
    assert_eq!(text("peer.key"), peer_key);

    std::fs::write(&journal, text("store.key") + &text("store.crt")).unwrap();
    rotation::finish_interrupted(&pki).unwrap();
    assert_eq!(text("peer.key"), text("store.key"));
    assert_eq!(text("peer.crt"), text("store.crt"));
    assert!(!journal.exists());
}

#[test]
fn a_renewal_before_the_retirement_certifies_no_earlier_key() {
    let dir = tempfile::tempdir().unwrap();
    let master = started(dir.path());
    let first_keys = private_keys(&master.dir);
    master::renew_all(&master.dir).unwrap();
    assert_eq!(private_keys(&master.dir), first_keys);

    let mut held = Held::default();
    let old = held.insert(import(&master.pki()).unwrap());
    let new = held.insert(generate(1, TokenAlgorithm::Es256).unwrap());
    let switch = next(&Ring::of(vec![old.clone()], Some(old)).with_key(new));
    install(&master.dir, &switch, &held).unwrap();
    master::renew_all(&master.dir).unwrap();
    assert!(private_keys(&master.dir).is_disjoint(&first_keys));
}

#[test]
fn administrators_switch_first_and_servers_when_the_previous_keys_are_retired() {
    let dir = tempfile::tempdir().unwrap();
    let master = started(dir.path());
    let pki = master.pki();
    let text = |name: &str| std::fs::read_to_string(pki.join(name)).unwrap();
    let admin_key = text("api-admin.key");
    let first_keys = private_keys(&master.dir);
    assert!(is_first_generation(&pki));
    let mut held = Held::default();
    let old = held.insert(import(&pki).unwrap());
    assert_eq!(token_algorithm(&pki).unwrap(), TokenAlgorithm::Rsa(2048));
    let new = generate(1, TokenAlgorithm::Es256).unwrap();
    let trust = Ring::of(vec![old.clone()], Some(old)).with_key(held.insert(new.clone()));

    // Installs a ring. Returns the number of trusted CAs, and the certificates of the new generation.
    let installed = |ring: &Ring| {
        assert!(install(&master.dir, ring, &held).unwrap());
        assert!(!install(&master.dir, ring, &held).unwrap());
        let kubeconfig = std::fs::read_to_string(master.kubeconfig()).unwrap();
        assert_eq!(kubeconfig, master.administrator().unwrap().text());
        let counts = ["ca", "peer-ca", "api-ca", "front-proxy-ca"].map(|name| {
            Authority::open(Pair::at(&pki, name)).unwrap();
            text(&format!("{name}.crt")).matches("BEGIN").count()
        });
        assert_eq!(
            counts,
            [text(SERVICE_ACCOUNT_KEY).matches("BEGIN PRIVATE").count(); 4]
        );
        let ledger = Ledger::open(&pki).unwrap();
        let switched = ledger.requests().filter(|(name, authority, _)| {
            let ca = new.part(&format!("{authority}.crt")).unwrap();
            rotation::is_issued_by(text(&format!("{name}.crt")).as_bytes(), ca.as_bytes())
        });
        let mut switched: Vec<&str> = switched.map(|(name, ..)| name).collect();
        switched.sort_unstable();
        (counts[0], switched.join(" "))
    };
    assert_eq!(installed(&trust), (2, String::new()));
    let local = Local::of(&master::settings(&master.dir).unwrap(), None).unwrap();
    assert_eq!(
        local.api_ca_keys().unwrap(),
        None,
        "one CA's key is unknown"
    );
    local.receive(Kind::Authorities, held.keys.clone()).unwrap();
    let keys = [text(API_KEY), new.part(API_KEY).unwrap().into()];
    assert_eq!(local.api_ca_keys().unwrap(), Some(keys.into()));
    let switch = next(&trust);
    assert_eq!(installed(&switch), (2, "admin api-admin".into()));
    assert!(text("api-admin.key") != admin_key);
    // A crash between the administrator's key and its certificate is repaired.
    std::fs::write(pki.join("api-admin.key"), &admin_key).unwrap();
    installed(&switch);
    assert!(text("api-admin.key") != admin_key);

    // A copy of a previous authority would outlive its retirement.
    let copy = master.dir.join("copy.crt");
    let stale = |bundle: &str| {
        std::fs::write(&copy, bundle).unwrap();
        let mut config = master::settings(&master.dir).unwrap();
        config.api.requestheader_client_ca_file = Some(copy.clone());
        let local = Local::of(&config, None).unwrap();
        local.inventory(&[], Some(&new)).stale.len()
    };
    assert_eq!(stale(&text(FRONT_PROXY_CERTIFICATE)), 1);
    assert_eq!(stale(new.part(FRONT_PROXY_CERTIFICATE).unwrap()), 0);

    let all = "admin api api-admin front-proxy-client kubelet-client peer store";
    let retire = next(&switch).retiring();
    assert_eq!(installed(&retire), (2, all.into()));
    std::fs::write(pki.join(keyring::FILE), "damaged").unwrap();
    assert!(local.api_ca_keys().is_err(), "it holds the previous key");
    assert_eq!(installed(&next(&retire)), (1, all.into()));
    let survivors: Vec<_> = private_keys(&master.dir)
        .intersection(&first_keys)
        .cloned()
        .collect();
    assert_eq!(survivors, Vec::<String>::new());
    assert!(!is_first_generation(&pki));
    assert_eq!(local.api_ca_keys().unwrap(), Some(vec![text(API_KEY)]));
}

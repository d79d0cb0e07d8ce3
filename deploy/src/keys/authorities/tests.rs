//! A master's files through the phases of a rotation.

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

#[test]
fn administrators_switch_first_and_servers_when_the_previous_keys_are_retired() {
    let dir = tempfile::tempdir().unwrap();
    let master = Master {
        dir: dir.path().join("a"),
        data_dir: dir.path().join("data"),
        name: "a".into(),
        address: "10.0.0.1".into(),
        names: Vec::new(),
        ports: Ports::default(),
        control_plane: None,
        settings: Vec::new(),
    };
    master.found().unwrap();
    front_proxy::complete(&mut master::settings(&master.dir).unwrap().api).unwrap();
    let pki = master.pki();
    let text = |name: &str| std::fs::read_to_string(pki.join(name)).unwrap();
    let (admin_key, peer_key) = (text("api-admin.key"), text("peer.key"));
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

    let all = "admin api api-admin front-proxy-client kubelet-client peer store";
    let retire = next(&switch).retiring();
    assert_eq!(installed(&retire), (2, all.into()));
    std::fs::write(pki.join(keyring::FILE), "damaged").unwrap();
    assert!(local.api_ca_keys().is_err(), "it holds the previous key");
    assert_eq!(installed(&next(&retire)), (1, all.into()));
    assert_eq!(text("peer.key"), peer_key);
    assert_eq!(local.api_ca_keys().unwrap(), Some(vec![text(API_KEY)]));
}

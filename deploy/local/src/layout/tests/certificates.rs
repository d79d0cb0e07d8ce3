//! The subject, usages and issuer of every certificate that a machine issues for itself. They decide its rights.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use api::user_name::KUBELET_CLIENT;
use deploy::join::bundle::Bundle;
use deploy::master::{self, Master, Ports, Shared, Start};
use deploy::pki::ledger::Ledger;
use deploy::pki::{Authority, Pair, Request, front_proxy};
use x509::Subject;

use super::options;
use crate::layout::{Layout, Options};

/// With `NAME` for the master's name.
const OF_MASTER: [&str; 7] = [
    "admin [trireme:admins] client, by trireme-ca",
    "front-proxy-client [] client, by front-proxy-ca",
    "kube-apiserver [] server, by kubernetes",
    "kube-apiserver-kubelet-client [] client, by kubernetes",
    "kubernetes-admin [system:masters] client, by kubernetes",
    "NAME [trireme:members] server, by trireme-ca",
    PEER,
];
const PEER: &str = "NAME [trireme:members] server+client, by trireme-peer-ca";
const NODE: &str = "system:node:node-1 [system:nodes] client, by kubernetes";

/// Describes the certificates in all files below a directory, except CAs.
fn certificates(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(certificates(&path));
        } else {
            let pem = fs::read(&path).unwrap();
            found.extend(x509::pem::certificates(&pem).filter_map(|der| describe(&der)));
        }
    }
    found.sort();
    found
}

fn describe(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).unwrap();
    if certificate.is_ca() {
        return None;
    }
    let usage = certificate.extended_key_usage().unwrap().unwrap().value;
    let usages = [
        (usage.any, "any"),
        (usage.server_auth, "server"),
        (usage.client_auth, "client"),
    ];
    let usages = usages.iter().filter(|(is_set, _)| *is_set);
    let usages = Vec::from_iter(usages.map(|(_, name)| *name)).join("+");
    let issuer = certificate.issuer().iter_common_name().next().unwrap();
    let issuer = issuer.as_str().unwrap();
    let subject = Subject::of_certificate(der).unwrap();
    let (name, groups) = (subject.common_name(), subject.organizations().join(","));
    Some(format!("{name} [{groups}] {usages}, by {issuer}"))
}

#[track_caller]
fn assert_holds(dir: &Path, name: &str, expected: &[&str]) {
    let mut expected = Vec::from_iter(expected.iter().map(|line| line.replace("NAME", name)));
    expected.sort();
    assert_eq!(certificates(dir), expected);
}

fn machine(dir: &Path, number: u8) -> Master {
    Master {
        dir: dir.join(format!("m{number}")),
        data_dir: dir.join("data"),
        name: format!("m{number}"),
        address: format!("192.0.2.{number}"),
        names: Vec::new(),
        ports: Ports::default(),
        control_plane: None,
        settings: Vec::new(),
    }
}

/// Creates a master, and what it adds at its first start.
fn create(machine: &Master, shared: &Shared, start: Start) {
    machine.create(shared, start).unwrap();
    front_proxy::complete(&mut master::settings(&machine.dir).unwrap().api).unwrap();
}

/// Gives the kubelet client certificate the subject that it has in release 0.3.0.
fn widen(pki: &Path) {
    let wide = Request::client(KUBELET_CLIENT, "system:masters");
    let authority = Authority::open(Pair::at(pki, "api-ca")).unwrap();
    let pair = Pair::at(pki, "kubelet-client");
    assert!(authority.renew(&pair, &wide, SystemTime::now()).unwrap());
    let mut ledger = Ledger::open(pki).unwrap();
    ledger.set_request("kubelet-client", &wide).unwrap();
}

#[test]
fn each_certificate_has_only_the_subject_and_usages_of_its_job() {
    let dir = tempfile::tempdir().unwrap();
    let [first, joined, witness, migrated] = [1, 2, 3, 4].map(|at| machine(dir.path(), at));
    create(&first, &Shared::default(), Start::Found);
    assert_holds(&first.dir, "m1", &OF_MASTER);

    let bundle = Bundle {
        names: vec![first.name.clone()],
        peer_urls: vec![first.peer_url().to_string()],
        client_urls: vec![first.client_url().to_string()],
        shared: Shared::read(&first.dir).unwrap(),
        level: 0,
    };
    create(&joined, &bundle.shared, Start::Join(vec![first.peer_url()]));
    assert_holds(&joined.dir, "m2", &OF_MASTER);
    witness.join_as_witness(&bundle).unwrap();
    assert_holds(&witness.dir, "m3", &[PEER]);

    let kubeadm = dir.path().join("kubeadm");
    Authority::open_or_create(&kubeadm, "ca", "kubernetes").unwrap();
    let mut imported = Shared::default();
    imported.import_authorities(&kubeadm).unwrap();
    create(&migrated, &imported, Start::Found);
    assert_holds(&migrated.dir, "m4", &OF_MASTER);

    // An upgraded master, and its later renewals.
    widen(&joined.pki());
    for is_reissued in [true, false] {
        let mut ledger = Ledger::open(&joined.pki()).unwrap();
        let narrowed = ledger.set_request("kubelet-client", &Request::kubelet_client());
        assert_eq!(narrowed.unwrap(), is_reissued);
        assert_holds(&joined.dir, "m2", &OF_MASTER);
        master::renew_all(&joined.dir).unwrap();
    }

    let with_node = [&OF_MASTER[..], &[NODE]].concat();
    deploy::node::ensure_credentials(&first.dir, "node-1", SystemTime::now()).unwrap();
    assert_holds(&first.dir, "m1", &with_node);

    let local = Layout::open(&Options {
        masters: Some(1),
        hollow: Some(1),
        ..options(dir.path())
    })
    .unwrap();
    local.prepare().unwrap();
    assert_holds(local.dir(), "master-1", &with_node);
    widen(&local.pki());
    local.prepare().unwrap();
    assert_holds(local.dir(), "master-1", &with_node);
}

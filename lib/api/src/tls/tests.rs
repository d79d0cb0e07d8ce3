//! Handshakes in memory. rcgen makes neither version 1 nor P-521, so those certificates are in `testdata`, made by
//! OpenSSL without extensions and valid for a century.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints,
};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};

use super::*;

type Issued = CertifiedIssuer<'static, KeyPair>;
type Change = fn(&mut CertificateParams);

const P521_CA: &[u8] = include_bytes!("testdata/p521-ca.pem");
/// A certificate of [`P521_CA`] and its key.
const VERSION_1: &[u8] = include_bytes!("testdata/version-1.pem");

/// A certificate with `CA:TRUE`, as `openssl req -x509` makes it.
fn issue(name: &str, issuer: Option<&Issued>, change: Change) -> Issued {
    let mut params = CertificateParams::new([name.to_string()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => Issued::signed_by(params, key, issuer).unwrap(),
        None => Issued::self_signed(params, key).unwrap(),
    }
}

fn trusting(pem: &[u8]) -> Verifier {
    Verifier::new(Arc::new(Authorities::from_pem(pem).unwrap()))
}

fn now() -> UnixTime {
    UnixTime::since_unix_epoch(std::time::Duration::from_secs(2_000_000_000))
}

#[test]
fn version_1_clients_and_self_signed_servers_complete_a_handshake() {
    let own = issue("server", None, |_| {});
    let handshake = |version, name: &'static str, client_ca: &[u8]| -> Result<bool, Error> {
        let key = PrivateKeyDer::try_from(own.key().serialize_der()).unwrap();
        let server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])?
            .with_client_cert_verifier(Arc::new(trusting(client_ca)))
            .with_single_cert(vec![own.der().clone()], key)?;
        let client =
            client_config(trusting(own.pem().as_bytes()), Some((VERSION_1, VERSION_1))).unwrap();
        let client = ClientConnection::new(Arc::new(client), name.try_into().unwrap())?;
        let mut peers = [
            Connection::from(client),
            ServerConnection::new(Arc::new(server))?.into(),
        ];
        for turn in 0..6 {
            let mut wire = Vec::new();
            while peers[turn % 2].wants_write() {
                peers[turn % 2].write_tls(&mut wire).unwrap();
            }
            let (receiver, mut wire) = (&mut peers[1 - turn % 2], &wire[..]);
            while !wire.is_empty() {
                receiver.read_tls(&mut wire).unwrap();
                receiver.process_new_packets()?;
            }
        }
        Ok(!peers[1].is_handshaking() && peers[1].peer_certificates().is_some())
    };
    for version in [&TLS12, &TLS13] {
        assert_eq!(handshake(version, "server", P521_CA), Ok(true));
        assert!(handshake(version, "other", P521_CA).is_err());
        assert!(handshake(version, "server", own.pem().as_bytes()).is_err());
    }
}

#[test]
fn a_ca_leaf_needs_a_valid_path() {
    let verify = |root: Change, middle: Change, leaf: Change| {
        let root = issue("root", None, root);
        let middle = issue("middle", Some(&root), middle);
        let leaf = issue("leaf", Some(&middle), leaf);
        let authorities = Authorities::new(vec![root.der().clone()]);
        let verified = authorities.verify_client(leaf.der(), &[middle.der().clone()], now());
        verified
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    };
    let same: Change = |_| {};
    let expired: Change = |params| params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let for_servers: Change =
        |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let critical: Change = |params| {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]);
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
    };
    let constrained: Change = |params| {
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("example".into())],
            excluded_subtrees: Vec::new(),
        });
    };
    assert_eq!(verify(same, same, same), "");
    let cases: [(Change, Change, Change, &str); 10] = [
        (same, same, expired, "has expired"),
        (same, expired, same, "has expired"),
        (expired, same, same, "has expired"),
        (same, same, for_servers, "incompatible key usage"),
        (same, for_servers, same, "incompatible key usage"),
        (same, same, critical, "critical extension"),
        (constrained, same, same, "name constraints"),
        (
            same,
            |params| params.is_ca = IsCa::NoCa,
            same,
            "not authorized",
        ),
        (
            same,
            |params| params.key_usages = vec![KeyUsagePurpose::CrlSign],
            same,
            "not authorized",
        ),
        (
            |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)),
            same,
            same,
            "not authorized",
        ),
    ];
    for (root, middle, leaf, reason) in cases {
        let error = verify(root, middle, leaf);
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn the_name_of_a_trusted_authority_is_not_enough() {
    let [trusted, other] = [(); 2].map(|()| issue("root", None, |_| {}));
    let authorities = Authorities::new(vec![trusted.der().clone()]);
    let leaf = issue("leaf", Some(&other), |_| {});
    for certificate in [&leaf, &other] {
        assert!(
            authorities
                .verify_client(certificate.der(), &[other.der().clone()], now())
                .is_err()
        );
    }
    assert_eq!(authorities.verify_client(trusted.der(), &[], now()), Ok(()));
}

#[test]
fn a_malformed_subject_anywhere_in_a_chain_is_rejected() {
    let well_formed: Change = |_| {};
    let malformed: Change = |params| {
        let value = rcgen::DnValue::UniversalString("a".try_into().unwrap());
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationName, value);
    };
    let root = issue("root", None, well_formed);
    let authorities = Authorities::new(vec![root.der().clone()]);
    for (middle, leaf, is_valid) in [
        (well_formed, well_formed, true),
        (malformed, well_formed, false),
        (well_formed, malformed, false),
    ] {
        let middle = issue("middle", Some(&root), middle);
        let leaf = issue("leaf", Some(&middle), leaf);
        let chain = [middle.der().clone()];
        let name = "leaf".try_into().unwrap();
        let client = authorities.verify_client(leaf.der(), &chain, now());
        let server = authorities.verify_server(leaf.der(), &chain, &name, now());
        assert_eq!([client.is_ok(), server.is_ok()], [is_valid; 2]);
    }
}

#[test]
fn unusable_files_are_rejected_with_the_reason() {
    let error = Authorities::from_pem(b"text").unwrap_err();
    assert_eq!(error, "CA bundle: no PEM certificate found");
    let error = client_config(Verifier::any_certificate(), Some((P521_CA, VERSION_1))).unwrap_err();
    assert!(error.contains("does not match"), "{error}");
}

#[test]
fn an_unknown_authority_is_reported_in_the_words_of_go() {
    let [trusted, other] = ["root", "other"].map(|name| issue(name, None, |_| {}));
    let authorities = Authorities::new(vec![trusted.der().clone()]);
    let leaf = issue("leaf", Some(&other), |_| {});
    let error = authorities.verify_client(leaf.der(), &[], now());
    let want = "x509: certificate signed by unknown authority";
    assert!(format!("{error:?}").contains(want), "{error:?}");
}

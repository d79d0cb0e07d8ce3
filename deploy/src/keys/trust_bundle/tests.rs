//! Nodes in every state of a cluster's history, against every bundle of that history.

use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use super::*;
use crate::keys::keyring::{KeyId, Material};
use crate::pki::TokenAlgorithm::Es256;

/// Generations, the oldest first.
struct History {
    held: Held,
    ids: Vec<KeyId>,
}

impl History {
    fn new(first: Material) -> History {
        let later = (1..4).map(|now| authorities::generate(now, Es256).unwrap());
        let mut held = Held::default();
        let all = [first].into_iter().chain(later);
        let ids = all.map(|one| held.insert(one)).collect();
        History { held, ids }
    }

    fn generated() -> History {
        History::new(authorities::generate(0, Es256).unwrap())
    }

    fn ring(&self, keys: &[usize], active: usize) -> Ring {
        let keys = keys.iter().map(|at| self.ids[*at].clone());
        Ring::of(keys.collect(), Some(self.ids[active].clone()))
    }

    fn signed(&self, ring: &Ring) -> SignedBundle {
        SignedBundle::of(ring, &self.held).unwrap()
    }

    /// The verdict of a node that has followed `ring`.
    fn verify(&self, ring: &Ring, signed: SignedBundle) -> Result<TrustBundle, BundleError> {
        let trusted = TrustBundle::of(ring, &self.held).unwrap();
        let active = self.held.get(ring.active.as_ref().unwrap()).unwrap();
        let key = KeyPair::from_pem(active.part(API_KEY).unwrap()).unwrap();
        let issuer = rcgen::Issuer::from_ca_cert_pem(&trusted.active, key).unwrap();
        let own = CertificateParams::default().signed_by(&KeyPair::generate().unwrap(), &issuer);
        signed.verify(
            trusted.authorities.as_bytes(),
            own.unwrap().pem().as_bytes(),
        )
    }
}

#[test]
fn a_node_follows_later_bundles_and_no_replay_undoes_what_it_confirmed() {
    let history = History::generated();
    let rings = [
        history.ring(&[0], 0),
        history.ring(&[0, 1], 0),
        history.ring(&[0, 1], 1),
        history.ring(&[1], 1),
        history.ring(&[1, 2], 2),
        history.ring(&[1, 2, 3], 3),
        history.ring(&[3], 3),
    ];
    // A row for each state of the node, a column for each bundle: accepted, stale, or of an unknown signer.
    let expected = [
        "+++????", "+++sss?", "s+++++?", "???+++?", "???s++?", "???ss++", "??????+",
    ];
    for (node, expected) in rings.iter().zip(expected) {
        let verdict = |ring| match history.verify(node, history.signed(ring)) {
            Ok(_) => '+',
            Err(BundleError::Stale) => 's',
            Err(_) => '?',
        };
        assert_eq!(rings.iter().map(verdict).collect::<String>(), expected);
    }
}

#[test]
fn a_node_follows_the_other_rotation_of_a_restored_cluster() {
    let history = History::generated();
    let signed = history.signed(&history.ring(&[0, 2], 2));
    assert!(history.verify(&history.ring(&[0, 1], 0), signed).is_ok());
}

#[test]
fn every_field_is_signed() {
    let history = History::generated();
    let ring = history.ring(&[0, 1], 1);
    let data = json!(history.signed(&ring));
    let decode = |data| serde_json::from_value::<SignedBundle>(data).unwrap();
    assert!(decode(data.clone()).is_of(&ring, &history.held));
    assert!(!decode(data.clone()).is_of(&history.ring(&[0, 1], 0), &history.held));
    let other = json!(history.signed(&history.ring(&[2, 3], 3)));
    for key in ["ca.crt", "signer.crt", "generation", "signature"] {
        let mut changed = data.clone();
        changed[key] = [&data[key], &other[key]]
            .map(|text| text.as_str().unwrap())
            .concat()
            .into();
        let changed = decode(changed);
        assert!(!changed.is_of(&ring, &history.held), "{key}");
        let verdict = history.verify(&ring, changed);
        assert_eq!(verdict, Err(BundleError::Signature), "{key}");
    }
}

#[test]
fn the_unsigned_data_of_0_2_0_is_rejected_and_replaced() {
    let history = History::generated();
    let ring = history.ring(&[0, 1], 1);
    let bundle = TrustBundle::of(&ring, &history.held).unwrap();
    let data = json!({"ca.crt": bundle.authorities, "signer.crt": bundle.active, "generation": bundle.generation});
    let old: SignedBundle = serde_json::from_value(data).unwrap();
    assert_eq!(old.bundle, bundle);
    assert!(!old.is_of(&ring, &history.held));
    assert_eq!(history.verify(&ring, old), Err(BundleError::Unsigned));
}

#[test]
fn the_signed_message_is_stable() {
    let bundle = TrustBundle {
        authorities: "a\nb".into(),
        active: "a".into(),
        generation: "01".into(),
    };
    assert_eq!(
        bundle.message(),
        "trireme trust bundle 1\n2:01\n1:a\n3:a\nb"
    );
}

#[test]
fn an_imported_rsa_authority_signs() {
    let key = include_str!("testdata/rsa.pem");
    let mut params = CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = params.self_signed(&KeyPair::from_pem(key).unwrap());
    let parts = [(API_CERTIFICATE, ca.unwrap().pem()), (API_KEY, key.into())];
    let history = History::new(parts.map(|(name, pem)| (name.to_string(), pem)).into());
    let signed = history.signed(&history.ring(&[0, 1], 1));
    assert!(history.verify(&history.ring(&[0], 0), signed).is_ok());
}

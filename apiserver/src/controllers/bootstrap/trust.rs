//! Whom the servers trust, in a ConfigMap: servers behind the aggregation layer, and schedulers and
//! controllers of upstream, read there who may speak for others and who signs client certificates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use api::doc::{Doc, New};
use apiserver_access::authentication::Authenticator;
use apiserver_protocol::error::Outcome;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use crate::controllers::bootstrap::{object, write};
use crate::instance::Api;

const NAME: &str = "extension-apiserver-authentication";
/// Which headers of proxies count, and which proxies.
const LISTS: [&str; 5] = [
    "requestheader-username-headers",
    "requestheader-uid-headers",
    "requestheader-group-headers",
    "requestheader-extra-headers-prefix",
    "requestheader-allowed-names",
];

/// What the ConfigMap holds: bundles of certificates and lists of texts, by key.
type Data = BTreeMap<String, String>;

/// Adds what this server trusts to what the others do.
pub(super) async fn publish(api: &Arc<Api>) -> Outcome<()> {
    let live = api.objects().get("", "configmaps", "kube-system", NAME);
    let is_new = live.is_none();
    let mut doc = live.map_or_else(
        || object("v1", "ConfigMap", "kube-system", NAME),
        |live| live.doc(),
    );
    let old = data(&doc);
    let new = with_own(&old, &api.authenticator, api.seams.clock.wall());
    if new == old {
        return Ok(());
    }
    let all = doc.set_path(&["data"], New::Object);
    for (key, text) in &new {
        doc.set(all, key, &**text);
    }
    write(api, "", "v1", "configmaps", doc, is_new).await
}

fn data(doc: &Doc) -> Data {
    let data = doc.root().get("data").into_iter();
    let entries = data.flat_map(|data| data.children());
    entries
        .map(|entry| {
            let text = entry.as_str().unwrap_or_default();
            (entry.key().to_string(), text.to_string())
        })
        .collect()
}

/// What is there, together with what a server trusts.
fn with_own(old: &Data, server: &Authenticator, now: SystemTime) -> Data {
    let mut new = Data::new();
    let mut add_bundle = |key: &str, own: Vec<CertificateDer<'static>>| {
        let there = old.get(key).map_or("", |text| &**text);
        let bundle = bundle(there, own, now);
        if !bundle.is_empty() {
            new.insert(key.to_string(), bundle);
        }
        new.contains_key(key)
    };
    let clients = server.client_ca().map(|trust| trust.authorities());
    add_bundle("client-ca-file", clients.unwrap_or_default());
    let proxy = server.front_proxy();
    let proxies = proxy.map(|proxy| proxy.trust.authorities());
    if !add_bundle("requestheader-client-ca-file", proxies.unwrap_or_default()) {
        return new;
    }
    let own: [&[String]; 5] = proxy.map_or([&[]; 5], |proxy| {
        [
            &proxy.user_headers,
            &proxy.uid_headers,
            &proxy.group_headers,
            &proxy.extra_prefixes,
            &proxy.allowed_names,
        ]
    });
    for (key, own) in LISTS.into_iter().zip(own) {
        let there = old.get(key).map_or("[]", |text| &**text);
        let mut all: Vec<String> = serde_json::from_str(there).unwrap_or_default();
        all.extend_from_slice(own);
        let mut once: Vec<String> = Vec::new();
        for text in all {
            if !once.contains(&text) {
                once.push(text);
            }
        }
        new.insert(key.to_string(), serde_json::json!(once).to_string());
    }
    new
}

/// Certificates of a PEM file and others, each once, without those that have expired.
fn bundle(pem: &str, own: Vec<CertificateDer<'static>>, now: SystemTime) -> String {
    let since = now.duration_since(SystemTime::UNIX_EPOCH);
    let now = since.map_or(0, |since| since.as_secs().cast_signed());
    let is_good = |certificate: &CertificateDer<'_>| {
        let parsed = x509_parser::parse_x509_certificate(certificate);
        parsed.is_ok_and(|(_, parsed)| parsed.validity().not_after.timestamp() >= now)
    };
    let there = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten();
    let mut once: Vec<CertificateDer<'static>> = Vec::new();
    for certificate in there.chain(own).filter(is_good) {
        if !once.contains(&certificate) {
            once.push(certificate);
        }
    }
    let encode = |der: &CertificateDer<'_>| x509::pem::encode(x509::pem::CERTIFICATE, der);
    once.iter().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use apiserver_access::authentication::Config;
    use apiserver_access::authentication::certificate::Trust;
    use apiserver_access::authentication::front_proxy::FrontProxy;
    use apiserver_storage::Lookup;
    use apiserver_storage::fake::Fake;
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
    use seams::Seams;

    use super::*;

    fn authority(name: &str, last_year: i32) -> String {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().pem()
    }

    fn server(clients: &str, proxies: Option<&str>) -> Authenticator {
        let trust = |pem: &str| Arc::new(Trust::new(pem.as_bytes()).unwrap());
        let config = Config {
            client_ca: Some(trust(clients)),
            front_proxy: proxies.map(|pem| FrontProxy::new(trust(pem), vec!["a".to_string()])),
            ..Config::default()
        };
        let lookup = Lookup {
            objects: Arc::new(Fake::default()),
            catch_up: None,
        };
        Authenticator::new(config, &lookup, &Seams::real())
    }

    #[test]
    fn servers_add_whom_they_trust() {
        let now = Seams::real().clock.wall();
        let (one, two) = (authority("one", 4000), authority("two", 4000));
        let alone = with_own(&Data::new(), &server(&one, None), now);
        assert_eq!(alone["client-ca-file"], one);
        assert_eq!(
            alone.len(),
            1,
            "without a proxy nothing is said of its headers"
        );

        // A second one, with another authority, keeps those of the first.
        let proxies = authority("proxies", 4000);
        let both = with_own(&alone, &server(&two, Some(&proxies)), now);
        assert_eq!(both["client-ca-file"], format!("{one}{two}"));
        assert_eq!(both["requestheader-client-ca-file"], proxies);
        assert_eq!(
            both["requestheader-username-headers"],
            r#"["X-Remote-User"]"#
        );
        assert_eq!(both["requestheader-allowed-names"], r#"["a"]"#);
        assert_eq!(with_own(&both, &server(&one, None), now), both);

        // What has expired goes.
        let old = Data::from([("client-ca-file".to_string(), authority("old", 2020))]);
        assert_eq!(with_own(&old, &server(&one, None), now), alone);
    }
}

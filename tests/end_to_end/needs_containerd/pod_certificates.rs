//! Pod certificates and trust bundles in containers. The test acts as the signer.

use std::sync::Arc;

use nix::sys::signal::Signal;
use scripted::Signer;
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::cluster::{Cluster, IDLE, READY, isolated, pod};
use crate::support::{Kubectl, eventually};

const REQUESTS: &str = "podcertificaterequests";
const SIGNER: &str = "example.com/mesh";

/// What a container reads from its volume.
struct Identity {
    key: PrivateKeyDer<'static>,
    leaf: CertificateDer<'static>,
    roots: Arc<RootCertStore>,
}

#[test]
fn the_files_of_two_pods_allow_mutual_tls() {
    isolated(
        "pod_certificates::the_files_of_two_pods_allow_mutual_tls",
        |dir| {
            let cluster = Cluster::start(&dir.join("cluster"), "--masters 1 --nodes 1");
            let kubectl = &cluster.kubectl;
            let signer = Signer::generate().unwrap();
            publish(kubectl, &signer);
            let server = run_with_certificate(kubectl, &signer, "server", "ECDSAP256");
            let client = run_with_certificate(kubectl, &signer, "client", "ED25519");
            handshake(server, client);

            // A restarted agent follows the bundle again, and keeps the certificates.
            cluster.kill("node-1/pid");
            cluster.control("start", "node-1");
            let next = Signer::generate().unwrap();
            publish(kubectl, &next);
            kubectl.prints(
                &["exec", "client", "--", "cat", "/tls/ca"],
                next.anchor().trim(),
            );
            assert_eq!(
                kubectl.must(&["get", REQUESTS, "-oname"]).lines().count(),
                2
            );
            assert!(cluster.end(Signal::SIGTERM));
        },
    );
}

fn publish(kubectl: &Kubectl, signer: &Signer) {
    let bundle = json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "ClusterTrustBundle",
        "metadata": { "name": "example.com:mesh:ca" },
        "spec": { "signerName": SIGNER, "trustBundle": signer.anchor() },
    });
    kubectl.apply(&bundle.to_string());
}

fn run_with_certificate(
    kubectl: &Kubectl,
    signer: &Signer,
    name: &str,
    key_type: &str,
) -> Identity {
    let mut pod = pod(name, IDLE);
    pod["spec"]["securityContext"] = json!({ "runAsUser": 1000 });
    pod["spec"]["volumes"] = json!([{ "name": "tls", "projected": { "sources": [
        { "podCertificate": { "signerName": SIGNER, "keyType": key_type, "credentialBundlePath": "own" } },
        { "clusterTrustBundle": { "signerName": SIGNER, "labelSelector": {}, "path": "ca" } },
    ] } }]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": "tls", "mountPath": "/tls" }]);
    kubectl.apply(&pod.to_string());

    let selector = format!("--field-selector=spec.podName={name}");
    let request = eventually("the node requests a certificate", || {
        let list = kubectl.must(&["get", REQUESTS, &selector, "-ojson"]);
        serde_json::from_str::<Value>(&list).unwrap()["items"]
            .get(0)
            .cloned()
    });
    let request = client::from_value(request).unwrap();
    let patch = signer.issue(&request).unwrap().to_string();
    let target = format!("{REQUESTS}/{}", request.metadata.name.unwrap());
    kubectl.must(&[
        "patch",
        &target,
        "--subresource=status",
        "--type=merge",
        "-p",
        &patch,
    ]);
    kubectl.shows(&["pod", name], READY, "True");

    let read = |path| {
        kubectl
            .must(&["exec", name, "--", "cat", path])
            .into_bytes()
    };
    let own = read("/tls/own");
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(&read("/tls/ca")).unwrap())
        .unwrap();
    Identity {
        key: PrivateKeyDer::from_pem_slice(&own).unwrap(),
        leaf: CertificateDer::from_pem_slice(&own).unwrap(),
        roots: Arc::new(roots),
    }
}

/// In this process, since the demo image has no TLS server.
fn handshake(server: Identity, client: Identity) {
    let server = ServerConfig::builder_with_provider(x509::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(
            WebPkiClientVerifier::builder_with_provider(server.roots, x509::crypto_provider())
                .build()
                .unwrap(),
        )
        .with_single_cert(vec![server.leaf], server.key);
    let client = ClientConfig::builder_with_provider(x509::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(client.roots)
        .with_client_auth_cert(vec![client.leaf], client.key);
    let (near, far) = tokio::io::duplex(1 << 16);
    let accept = TlsAcceptor::from(Arc::new(server.unwrap())).accept(near);
    let connect =
        TlsConnector::from(Arc::new(client.unwrap())).connect("server".try_into().unwrap(), far);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime
        .block_on(async { tokio::try_join!(accept, connect) })
        .unwrap();
}

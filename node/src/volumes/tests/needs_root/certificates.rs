//! The `podCertificate` source. The tests act as the signer.

use apiserver::testing::eventually;
use apiserver_protocol::user::MASTERS;
use client::Recorder;
use k8s_openapi::api::certificates::v1::PodCertificateRequest;
use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::{ListParams, Patch};
use rcgen::PublicKeyData;
use scripted::Signer;

use super::*;
use crate::clock::uptime;

/// The pod `app`, whose one source has these fields.
async fn cluster_with_pod(mut source: Value) -> (Cluster, Arc<Pod>) {
    let cluster = Cluster::start().await;
    let node = json!({ "metadata": { "name": "node" } });
    cluster.apply("Node", "nodes/node", node).await;
    source["signerName"] = "a.test/s".into();
    let list =
        json!([{ "name": "tls", "projected": { "sources": [{ "podCertificate": source }] } }]);
    let spec = json!({ "volumes": list, "securityContext": { "runAsUser": 1000 } });
    let pod = cluster.pod("app", spec, mounting(&list)).await;
    (cluster, pod)
}

fn start_with_events(cluster: &Cluster, directory: &Path) -> Volumes {
    let mut ctx = cluster.agent(directory);
    ctx.recorder = Recorder::start(&ctx.client, "kubelet", "node", &ctx.seams, &ctx.tasks);
    start(&ctx)
}

fn requests(cluster: &Cluster) -> Api<PodCertificateRequest> {
    Api::default_namespaced(cluster.client("admin", MASTERS))
}

async fn pending(cluster: &Cluster) -> PodCertificateRequest {
    eventually("a pending request", || async {
        let all = requests(cluster).list(&Default::default()).await.unwrap();
        all.into_iter()
            .find(|one| one.status.iter().all(|status| status.conditions.is_none()))
    })
    .await
}

async fn respond(
    cluster: &Cluster,
    request: &PodCertificateRequest,
    patch: Value,
) -> PodCertificateRequest {
    requests(cluster)
        .patch_status(request.name(), &Default::default(), &Patch::Merge(patch))
        .await
        .unwrap()
}

async fn issue(cluster: &Cluster) -> PodCertificateRequest {
    let request = pending(cluster).await;
    let patch = Signer::generate().unwrap().issue(&request).unwrap();
    respond(cluster, &request, patch).await
}

async fn reject(cluster: &Cluster, condition: &str) {
    let request = pending(cluster).await;
    let conditions = json!([{
        "type": condition, "status": "True", "reason": "Policy", "message": "no",
        "lastTransitionTime": request.metadata.creation_timestamp,
    }]);
    let patch = json!({ "status": { "conditions": conditions } });
    respond(cluster, &request, patch).await;
}

/// Runs `signer` while the set-up is retried, until that succeeds.
async fn set_up<T>(volumes: &Volumes, pod: &Arc<Pod>, signer: impl Future<Output = T>) -> T {
    let ready = until("the set-up succeeds", || async {
        volumes.set_up(pod).await.is_ok()
    });
    tokio::join!(Box::pin(ready), Box::pin(signer)).1
}

async fn until_event(cluster: &Cluster, reason: &str) {
    let events = Api::<Event>::all(cluster.client("admin", MASTERS));
    let params = ListParams::default().fields(&format!("reason={reason}"));
    until(reason, || async {
        !events.list(&params).await.unwrap().items.is_empty()
    })
    .await;
}

async fn assert_projected(directory: &Path, issued: PodCertificateRequest) {
    let chain = issued.status.unwrap().certificate_chain.unwrap();
    until_holds(directory.join("chain"), &chain).await;
    let key = rcgen::KeyPair::from_pem(&read(directory.join("key"))).unwrap();
    let stub = x509::Request::from_der(&issued.spec.stub_pkc_s10_request.0).unwrap();
    assert_eq!(key.subject_public_key_info(), stub.public_key);
}

#[test]
fn a_certificate_survives_restarts_and_is_renewed_with_a_new_key() {
    in_mount_namespace(async |directory| {
        let source = json!({
            "keyType": "ECDSAP384", "keyPath": "key", "certificateChainPath": "chain",
            "maxExpirationSeconds": 3600, "userAnnotations": { "a.test/path": "/x" },
        });
        let (cluster, pod) = cluster_with_pod(source.clone()).await;
        let volumes = start(&cluster.agent(directory));
        let issued = set_up(&volumes, &pod, issue(&cluster)).await;
        assert_eq!(issued.spec.max_expiration_seconds, Some(3600));
        assert_eq!(
            json!(issued.spec.unverified_user_annotations),
            source["userAnnotations"]
        );
        assert_eq!(json!(issued.metadata.owner_references)[0]["uid"], pod.uid());
        let [path] = host_paths(&volumes, &pod).await;
        assert_projected(&path, issued.clone()).await;
        assert_eq!(mode(path.join("key")), 0o600);
        let first = read(path.join("key"));
        until("the watch is closed", || async {
            !volumes.ctx.tasks.running().contains(&"informer")
        })
        .await;
        volumes.ctx.tasks.shutdown().await;

        let volumes = start(&offline(directory));
        volumes.set_up(&pod).await.unwrap();
        assert!(can_refresh(&volumes, &pod, 0).await);
        let state = volumes.state(pod.uid()).unwrap();
        let mut saved = lock(&state.record).certificates["tls/0"].clone();
        let refresh_at = issued
            .status
            .unwrap()
            .begin_refresh_at
            .unwrap()
            .0
            .as_second();
        assert!((0..300).contains(&(saved.renew_at - refresh_at)));
        saved.renew_at = volumes.ctx.now().as_second() + 2;
        saved.expires_at = 0;
        lock(&state.record)
            .certificates
            .insert("tls/0".into(), saved);
        state.save().await.unwrap();
        volumes.ctx.tasks.shutdown().await;

        let volumes = start_with_events(&cluster, directory);
        volumes.set_up(&pod).await.unwrap();
        until_event(&cluster, "CertificateOverdueForRefresh").await;
        until_event(&cluster, "CertificateExpired").await;
        assert_eq!(read(path.join("key")), first);
        assert_projected(&path, issue(&cluster).await).await;
        assert_ne!(read(path.join("key")), first);
    });
}

#[test]
fn a_renewal_is_due_by_uptime_and_retried_after_a_rejection() {
    in_mount_namespace(async |directory| {
        let source =
            json!({ "keyType": "ECDSAP384", "keyPath": "key", "certificateChainPath": "chain" });
        let (cluster, pod) = cluster_with_pod(source).await;
        let volumes = start(&cluster.agent(directory));
        let first = set_up(&volumes, &pod, issue(&cluster)).await;
        let [path] = host_paths(&volumes, &pod).await;

        // As if the wall clock had been set back by half a day.
        let state = volumes.state(pod.uid()).unwrap();
        {
            let mut record = lock(&state.record);
            let saved = record.certificates.get_mut("tls/0").unwrap();
            let left = saved.renew_at_uptime.saturating_sub(uptime());
            assert!(left.as_secs().abs_diff(12 * 3600) < 600, "{left:?}");
            saved.renew_at_uptime = uptime();
        }
        state.save().await.unwrap();
        volumes.ctx.tasks.shutdown().await;

        let volumes = start_with_events(&cluster, directory);
        volumes.set_up(&pod).await.unwrap();
        reject(&cluster, "Denied").await;
        until_event(&cluster, "Denied").await;
        assert!(can_refresh(&volumes, &pod, 0).await);
        assert_projected(&path, first).await;
        assert_projected(&path, issue(&cluster).await).await;
    });
}

#[test]
fn a_deleted_request_is_replaced_and_the_default_lifetime_is_a_day() {
    in_mount_namespace(async |directory| {
        let source = json!({ "keyType": "ED25519", "credentialBundlePath": "bundle" });
        let (cluster, pod) = cluster_with_pod(source).await;
        let volumes = start(&cluster.agent(directory));
        let signer = async {
            let first = pending(&cluster).await;
            requests(&cluster)
                .delete(first.name(), &Default::default())
                .await
                .unwrap();
            issue(&cluster).await
        };
        set_up(&volumes, &pod, signer).await;
        let [path] = host_paths(&volumes, &pod).await;
        let blocks = x509::pem::blocks(read(path.join("bundle")).as_bytes());
        let [key, leaf] = blocks.try_into().unwrap();
        assert_eq!(key.kind, "PRIVATE KEY");
        let (_, leaf) = x509_parser::parse_x509_certificate(&leaf.bytes).unwrap();
        let validity = leaf.validity();
        assert_eq!(
            validity.not_after.timestamp() - validity.not_before.timestamp(),
            86_400
        );
    });
}

#[test]
fn a_rejection_is_reported_and_blocks_the_pod() {
    for condition in ["Denied", "Failed"] {
        in_mount_namespace(async |directory| {
            let source = json!({ "keyType": "ECDSAP521", "credentialBundlePath": "bundle" });
            let (cluster, pod) = cluster_with_pod(source).await;
            let volumes = start_with_events(&cluster, directory);
            let signer = reject(&cluster, condition);
            assert!(tokio::join!(volumes.set_up(&pod), signer).0.is_err());
            until_event(&cluster, condition).await;
            let error = volumes.set_up(&pod).await.unwrap_err().to_string();
            assert!(
                error.contains(&format!("{condition}: reason=\"Policy\"")),
                "{error}"
            );
        });
    }
}

#[test]
fn the_certificates_of_a_pod_are_bounded() {
    in_mount_namespace(async |directory| {
        let sources = vec![json!({ "podCertificate": { "keyType": "ED25519" } }); 65];
        let list = json!([{ "name": "tls", "projected": { "sources": sources } }]);
        let pod = Arc::new(pod(
            json!({ "volumes": list, "containers": [mounting(&list)] }),
        ));
        let error = start(&offline(directory)).set_up(&pod).await.unwrap_err();
        assert!(error.to_string().contains("at most 64"), "{error}");
    });
}

#[tokio::test]
async fn a_lifetime_must_be_between_an_hour_and_91_days() {
    let source = json!({ "keyType": "ED25519", "credentialBundlePath": "bundle" });
    let (cluster, pod) = cluster_with_pod(source).await;
    let pods = Api::<Pod>::default_namespaced(cluster.client("admin", MASTERS));
    for (seconds, is_valid) in [
        (3599, false),
        (3600, true),
        (91 * 86_400, true),
        (91 * 86_400 + 1, false),
    ] {
        let mut spec = json!(pod.spec);
        let source = &mut spec["volumes"][0]["projected"]["sources"][0];
        source["podCertificate"]["maxExpirationSeconds"] = seconds.into();
        let pod = object(json!({ "metadata": { "generateName": "p" }, "spec": spec }));
        let created = pods.create(&Default::default(), &pod).await;
        assert_eq!(created.is_ok(), is_valid, "{seconds}: {created:?}");
    }
}

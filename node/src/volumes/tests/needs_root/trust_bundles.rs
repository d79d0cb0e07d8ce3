//! The `clusterTrustBundle` source.

use apiserver_protocol::user::MASTERS;
use k8s_openapi::api::certificates::v1::ClusterTrustBundle;
use kube::Api;
use scripted::Signer;

use super::*;

const SIGNER: &str = "a.test/s";

fn anchor() -> String {
    Signer::generate().unwrap().anchor()
}

fn sorted<'a>(anchors: impl IntoIterator<Item = &'a String>) -> String {
    let mut anchors = Vec::from_iter(anchors.into_iter().cloned());
    anchors.sort();
    anchors.concat()
}

fn bundles(cluster: &Cluster) -> Api<ClusterTrustBundle> {
    Api::all(cluster.client("admin", MASTERS))
}

/// The name implies the signer.
async fn create(cluster: &Cluster, name: &str, stage: &str, text: &str) {
    let signer = name
        .rsplit_once(':')
        .map(|(signer, _)| signer.replace(':', "/"));
    let bundle = object(json!({
        "metadata": { "name": name, "labels": { "stage": stage } },
        "spec": { "signerName": signer, "trustBundle": text },
    }));
    bundles(cluster)
        .create(&Default::default(), &bundle)
        .await
        .unwrap();
}

/// A pod with a volume for each source, whose file is `ca`.
async fn trusting(
    cluster: &Cluster,
    name: &str,
    sources: impl IntoIterator<Item = Value>,
) -> Arc<Pod> {
    let list = Value::from_iter(sources.into_iter().enumerate().map(|(index, mut source)| {
        source["path"] = "ca".into();
        json!({ "name": format!("v{index}"), "projected": { "sources": [{ "clusterTrustBundle": source }] } })
    }));
    cluster
        .pod(name, json!({ "volumes": list }), mounting(&list))
        .await
}

fn by_stage(stage: &str, is_optional: bool) -> Value {
    json!({ "signerName": SIGNER, "labelSelector": { "matchLabels": { "stage": stage } }, "optional": is_optional })
}

#[test]
fn bundles_are_selected_merged_and_followed() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let [a, b, c, other] = std::array::from_fn(|_| anchor());
        create(&cluster, "plain", "live", &format!("# comment\n{other}")).await;
        create(&cluster, "b.test:s:1", "live", &other).await;
        create(&cluster, "a.test:s:1", "live", &a).await;
        create(&cluster, "a.test:s:2", "live", &format!("{b}{a}")).await;
        create(&cluster, "a.test:s:3", "old", &c).await;
        let sources = [
            json!({ "name": "plain" }),
            by_stage("live", false),
            json!({ "signerName": SIGNER, "labelSelector": {} }),
            json!({ "name": "late", "optional": true }),
            by_stage("none", true),
            json!({ "signerName": SIGNER, "optional": true }),
        ];
        let pod = trusting(&cluster, "app", sources).await;
        let ctx = cluster.agent(directory);
        let volumes = start(&ctx);
        volumes.set_up(&pod).await.unwrap();
        let files = host_paths::<6>(&volumes, &pod)
            .await
            .map(|path| path.join("ca"));
        assert_eq!(
            files.each_ref().map(read),
            [
                &*other,
                &sorted([&a, &b]),
                &sorted([&a, &b, &c]),
                "",
                "",
                ""
            ]
        );

        for name in ["plain", "a.test:s:2"] {
            bundles(&cluster)
                .delete(name, &Default::default())
                .await
                .unwrap();
        }
        until_holds(files[1].clone(), &a).await;
        create(&cluster, "late", "", &c).await;
        until_holds(files[3].clone(), &c).await;
        assert_eq!(read(&files[0]), other);

        ctx.tasks.shutdown().await;
        let volumes = start(&offline(directory));
        volumes.set_up(&pod).await.unwrap();
        assert!(!can_refresh(&volumes, &pod, 3).await);
        assert_eq!(read(&files[3]), c);
    });
}

#[test]
fn a_missing_bundle_blocks_its_pod_and_only_such_pods_cost_a_watch() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        create(&cluster, "a.test:s:1", "live", &anchor()).await;
        let ctx = cluster.agent(directory);
        let volumes = start(&ctx);
        let is_watching = || ctx.tasks.running().contains(&"informer");
        volumes
            .set_up(&trusting(&cluster, "plain", []).await)
            .await
            .unwrap();
        assert!(!is_watching());
        for (name, source, expected) in [
            ("named", json!({ "name": "none" }), "\"none\" not found"),
            (
                "selecting",
                by_stage("none", false),
                "matched zero ClusterTrustBundles",
            ),
        ] {
            let pod = trusting(&cluster, name, [source]).await;
            let error = volumes.set_up(&pod).await.unwrap_err().to_string();
            assert!(error.ends_with(expected), "{error}");
            assert!(is_watching());
            volumes.tear_down(pod.uid()).await.unwrap();
            until("the watch is closed", || async { !is_watching() }).await;
        }
    });
}

#[test]
fn a_pod_mounts_over_a_hundred_bundles() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let anchors: [_; 150] = std::array::from_fn(|_| anchor());
        let mut sources = vec![by_stage("live", false)];
        for (index, anchor) in anchors.iter().enumerate() {
            let name = format!("a.test:s:{index}");
            create(&cluster, &name, "live", anchor).await;
            sources.push(json!({ "name": name }));
        }
        let pod = trusting(&cluster, "app", sources).await;
        let volumes = start(&cluster.agent(directory));
        volumes.set_up(&pod).await.unwrap();
        let paths = host_paths::<151>(&volumes, &pod).await;
        let [all, each @ ..] = paths.map(|path| read(path.join("ca")));
        assert_eq!(all, sorted(&anchors));
        assert_eq!(each, anchors);
    });
}

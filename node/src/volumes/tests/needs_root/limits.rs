//! The bounds on what the agent writes and mounts for one pod.

use super::*;
use crate::stats::disk;
use crate::volumes::plan::{self, MAX_MOUNTS, Projection};

const OVER_LIMIT: &str = "would take more than 8388608 bytes of memory";

/// A pod with `count` volumes that each hold the key of the Secret `s` three times.
async fn secret_pod(cluster: &Cluster, count: usize, memory: &str) -> Arc<Pod> {
    let items = ["a", "b", "c"].map(|path| json!({ "key": "key", "path": path }));
    let volume = |index| json!({ "name": format!("v{index}"), "secret": { "secretName": "s", "items": items } });
    let list = Value::from_iter((0..count).map(volume));
    let mut container = mounting(&list);
    container["resources"] = json!({ "limits": { "memory": memory } });
    cluster
        .pod("app", json!({ "volumes": list }), container)
        .await
}

/// Sets the key of the Secret `s`, and returns its value.
async fn set_secret(cluster: &Cluster, letter: &str, bytes: usize) -> String {
    let value = letter.repeat(bytes);
    cluster.secret("s", json!({ "key": value })).await;
    value
}

fn secret_dir(volumes: &Volumes, pod: &Pod) -> PathBuf {
    plan::plugin_dir(&volumes.ctx.config.pod_dir(pod.uid()), "secret")
}

fn bytes_held(volumes: &Volumes, pod: &Pod) -> u64 {
    let all = secret_dir(volumes, pod).read_dir().unwrap();
    all.map(|one| disk::filesystem(&one.unwrap().path()).unwrap().used.bytes)
        .sum()
}

/// Waits until the agent has the Secret's `value`, and refreshes the first volume.
async fn refresh(volumes: &Volumes, pod: &Pod, value: &str) -> Result<(), String> {
    let has_value = || async {
        let secret = volumes.objects.secret("web", "s").await.unwrap().unwrap();
        secret.data.as_ref().unwrap()["key"].0 == value.as_bytes()
    };
    until("the Secret is seen", has_value).await;
    let state = volumes.state(pod.uid()).unwrap();
    let projection = Projection::of(plan::used_volumes(pod)[0]).unwrap();
    let sources = volumes
        .collect(&state, pod, "v", &projection)
        .await
        .unwrap();
    let ready = state.volumes().remove("v0").unwrap();
    let published = volumes.publish(&state, "v0", &ready, &projection, sources);
    published.await.map_err(|error| error.to_string())
}

#[test]
fn all_volumes_together_stay_within_the_memory_limit() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        set_secret(&cluster, "a", 1_000_000).await;
        let pod = secret_pod(&cluster, 12, "8Mi").await;
        let ctx = cluster.agent(directory);
        // The second agent finds what the first has written.
        for _ in 0..2 {
            let volumes = start(&ctx);
            let error = volumes.set_up(&pod).await.unwrap_err().to_string();
            assert!(error.contains(OVER_LIMIT), "{error}");
            assert_eq!(bytes_held(&volumes, &pod) / 3_000_000, 2);
            volumes.state(pod.uid()).unwrap().close().await;
        }
    });
}

#[test]
fn replaced_files_that_stay_open_count() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let mut value = set_secret(&cluster, "a", 400_000).await;
        let pod = secret_pod(&cluster, 4, "8Mi").await;
        let volumes = start(&cluster.agent(directory));
        volumes.set_up(&pod).await.unwrap();
        let first = secret_dir(&volumes, &pod).join("v0");
        let mut open = Vec::new();
        let mut result = Ok(());
        for letter in ["b", "c", "d", "e"] {
            open.extend(["a", "b", "c"].map(|name| fs::File::open(first.join(name)).unwrap()));
            value = set_secret(&cluster, letter, 400_000).await;
            result = refresh(&volumes, &pod, &value).await;
        }
        assert!(result.unwrap_err().contains(OVER_LIMIT));
        drop(open);
        refresh(&volumes, &pod, &value).await.unwrap();
        assert_eq!(read(first.join("a")), value);
    });
}

#[test]
fn an_adopted_pod_over_its_limit_gets_updates_that_do_not_grow() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        set_secret(&cluster, "a", 500_000).await;
        let mut pod = secret_pod(&cluster, 8, "64Mi").await;
        let ctx = cluster.agent(directory);
        start(&ctx).set_up(&pod).await.unwrap();
        ctx.tasks.shutdown().await;

        let spec = Arc::make_mut(&mut pod).spec.as_mut().unwrap();
        spec.containers[0].resources = object(json!({ "limits": { "memory": "8Mi" } }));
        let volumes = start(&cluster.agent(directory));
        volumes.set_up(&pod).await.unwrap();
        let file = secret_dir(&volumes, &pod).join("v0/a");
        let rotated = set_secret(&cluster, "b", 500_000).await;
        until_holds(file.clone(), &rotated).await;
        let grown = set_secret(&cluster, "c", 600_000).await;
        let error = refresh(&volumes, &pod, &grown).await.unwrap_err();
        assert!(error.contains(OVER_LIMIT), "{error}");
        assert_eq!(read(file), rotated);
    });
}

#[test]
fn a_pod_with_too_many_mounts_gets_none() {
    in_mount_namespace(async |directory| {
        let ctx = offline(directory);
        let mount =
            |index| json!({ "name": "v", "mountPath": format!("/{index}"), "subPath": "s" });
        let pod = pod(json!({
            "volumes": [{ "name": "v", "emptyDir": { "medium": "Memory" } }],
            "containers": [{ "name": "c", "volumeMounts": Vec::from_iter((0..MAX_MOUNTS).map(mount)) }],
        }));
        let result = start(&ctx).set_up(&Arc::new(pod)).await;
        assert!(matches!(result, Err(VolumeError::TooManyMounts)));
        assert_eq!(mounts_below(&ctx.config.pods_dir()), 0);
    });
}

#[test]
fn the_directories_of_mounts_count() {
    in_mount_namespace(async |directory| {
        let ctx = offline(directory);
        let volumes = start(&ctx);
        let deep = (0..50).map(|index| format!("{index}/{}", "d/".repeat(200)));
        let with_mounts = |mounts: Vec<Value>| {
            let resources = json!({ "limits": { "memory": "8Mi" } });
            Arc::new(pod(json!({
                "volumes": [
                    { "name": "outer", "downwardAPI": {} },
                    { "name": "v", "emptyDir": { "medium": "Memory" } },
                ],
                "containers": [{ "name": "c", "resources": resources, "volumeMounts": mounts }],
            })))
        };

        let mount = |path| json!({ "name": "v", "mountPath": format!("/outer/{path}") });
        let mut nested = Vec::from_iter(deep.clone().map(mount));
        nested.push(json!({ "name": "outer", "mountPath": "/outer" }));
        let error = volumes.set_up(&with_mounts(nested)).await.unwrap_err();
        assert!(error.to_string().contains(OVER_LIMIT), "{error}");

        let mount = |path| json!({ "name": "v", "mountPath": format!("/{path}"), "subPath": path });
        let pod = with_mounts(deep.map(mount).collect());
        let error = mounts(&volumes, &pod).await.unwrap_err();
        assert!(error.to_string().contains("their directories"), "{error}");
    });
}

#[test]
fn renamed_subpaths_count_over_restarts_until_they_are_removed() {
    in_mount_namespace(async |directory| {
        let ctx = offline(directory);
        let volumes = start(&ctx);
        let mount = |index| {
            let path = format!("all/{index}/{}", "d/".repeat(98));
            json!({ "name": "v", "mountPath": format!("/{index}"), "subPath": path })
        };
        let pod = Arc::new(pod(json!({
            "volumes": [{ "name": "v", "emptyDir": { "medium": "Memory" } }],
            "containers": [{
                "name": "c",
                "resources": { "limits": { "memory": "8Mi" } },
                "volumeMounts": Vec::from_iter((0..30).map(mount)),
            }],
        })));
        let volume = ctx.config.empty_dirs(pod.uid()).join("v");
        for renamed in ["first", "second"] {
            mounts(&volumes, &pod).await.unwrap();
            fs::rename(volume.join("all"), volume.join(renamed)).unwrap();
        }
        let error = mounts(&volumes, &pod).await.unwrap_err().to_string();
        assert!(error.contains("subPaths would take more"), "{error}");
        fs::remove_dir_all(volume.join("first")).unwrap();
        mounts(&volumes, &pod).await.unwrap();
    });
}

#[test]
fn only_the_listed_keys_of_large_objects_count() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let objects = Vec::from_iter((0..10).map(|index| format!("c{index}")));
        for name in &objects {
            let data = json!({ "large": "x".repeat(1_000_000), "small": name });
            cluster.config_map(name, data).await;
        }
        let volume = |key: &str| {
            let source = |name| json!({ "configMap": { "name": name, "items": [{ "key": key, "path": name }] } });
            json!({ "name": key, "projected": { "sources": Vec::from_iter(objects.iter().map(source)) } })
        };
        let list = json!([volume("small"), volume("large")]);
        let mut container = mounting(&list);
        container["resources"] = json!({ "limits": { "memory": "8Mi" } });
        let pod = cluster
            .pod("app", json!({ "volumes": list }), container)
            .await;
        let volumes = start(&cluster.agent(directory));
        let is_ready = || async {
            volumes.set_up(&pod).await.unwrap_err();
            volumes.local_paths(pod.uid()).contains_key("small")
        };
        until("the volume of small keys is ready", is_ready).await;
        assert_eq!(
            read(volumes.local_paths(pod.uid())["small"].join("c9")),
            "c9"
        );

        let state = volumes.state(pod.uid()).unwrap();
        let large = Projection::of(&pod.pod_spec().volumes.as_ref().unwrap()[1]).unwrap();
        let error = volumes
            .collect(&state, &pod, "v", &large)
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains(OVER_LIMIT), "{error}");
    });
}

//! Volumes with real mounts. Each test has a mount namespace of its own.

mod certificates;
mod limits;
mod needs_loops;
mod removal;
mod trust_bundles;

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apiserver::testing::until;
use client::View;
use k8s_openapi::api::core::v1::Pod;
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use node_base::context::{Amounts, Context};
use node_base::spec::PodExt;
use rustix::mount::{MountPropagationFlags, mount_change};
use seams::lock;
use serde_json::{Value, json};

use super::{Cluster, mode, names, object, offline, pod, read};
use crate::environment::Environment;
use crate::objects::Objects;
use crate::plugins::CsiDrivers;
use crate::runtime::cri;
use crate::volumes::{VolumeError, Volumes, directory, handles, prepare_root};

/// Runs a test with a temporary directory. The runtime's threads inherit the namespace, and a umask
/// that would show in every mode which is not set explicitly.
pub(in crate::volumes) fn in_mount_namespace(test: impl AsyncFnOnce(&Path) + Send) {
    let directory = tempfile::tempdir().unwrap();
    let run = || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount_change(
            "/",
            MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
        )
        .unwrap();
        rustix::process::umask(0o077.into());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(test(directory.path()));
    };
    std::thread::scope(|scope| scope.spawn(run).join().unwrap());
}

fn start(ctx: &Context) -> Volumes {
    prepare_root(&ctx.config).unwrap();
    Volumes::new(
        ctx,
        Objects::new(ctx),
        Arc::default(),
        Amounts::new(),
        CsiDrivers::new(ctx),
    )
}

/// A container that mounts each volume at its name.
fn mounting(volumes: &Value) -> Value {
    let names = volumes.as_array().unwrap().iter().map(|one| &one["name"]);
    let mounts = names.map(|name| json!({ "name": name, "mountPath": name }));
    json!({ "name": "main", "volumeMounts": Vec::from_iter(mounts) })
}

async fn mounts(volumes: &Volumes, pod: &Pod) -> Result<Vec<cri::Mount>, VolumeError> {
    volumes
        .mounts(pod, &pod.pod_spec().containers[0], &[])
        .await
}

async fn host_paths<const N: usize>(volumes: &Volumes, pod: &Pod) -> [PathBuf; N] {
    let mounts = mounts(volumes, pod).await.unwrap().into_iter();
    let paths: Vec<_> = mounts.map(|mount| mount.host_path.into()).collect();
    paths.try_into().unwrap()
}

/// Whether a refresh of the pod's volume would find all its sources.
async fn can_refresh(volumes: &Volumes, pod: &Pod, index: usize) -> bool {
    let state = volumes.state(pod.uid()).unwrap();
    let volume = &pod.pod_spec().volumes.as_ref().unwrap()[index];
    let projection = crate::volumes::plan::Projection::of(volume).unwrap();
    let sources = volumes.collect(&state, pod, &volume.name, &projection);
    sources.await.is_ok()
}

async fn until_holds(path: PathBuf, text: &str) {
    let holds = || async { fs::read_to_string(&path).is_ok_and(|found| found == text) };
    until(&format!("{path:?} holds {text:?}"), holds).await;
}

fn group_and_mode(path: impl AsRef<Path>) -> (u32, u32) {
    (path.as_ref().metadata().unwrap().gid(), mode(path))
}

fn mounts_below(path: &Path) -> usize {
    let table = read("/proc/thread-self/mountinfo");
    let points = table.lines().map(|line| line.split(' ').nth(4).unwrap());
    points
        .filter(|point| Path::new(point).starts_with(path))
        .count()
}

#[test]
fn the_root_is_prepared_once() {
    in_mount_namespace(async |directory| {
        let config = offline(directory).config;
        prepare_root(&config).unwrap();
        let count = mounts_below(directory);
        prepare_root(&config).unwrap();
        assert_eq!(mounts_below(directory), count);
        let table = read("/proc/thread-self/mountinfo");
        let root = format!(" {} ", config.root_dir.display());
        assert!(
            table
                .lines()
                .any(|line| line.contains(&root) && line.contains("shared:"))
        );
        assert_eq!(
            statfs(&config.run_dir).unwrap().filesystem_type(),
            TMPFS_MAGIC
        );
        assert_eq!(mode(&config.run_dir), 0o700);
    });
}

#[test]
fn empty_dirs_keep_their_data_until_the_tear_down() {
    in_mount_namespace(async |directory| {
        let ctx = offline(directory);
        let mut list = json!([
            { "name": "disk", "emptyDir": {} },
            { "name": "memory", "emptyDir": { "medium": "Memory", "sizeLimit": "1Mi" } },
        ]);
        let container = mounting(&list);
        list.as_array_mut()
            .unwrap()
            .push(json!({ "name": "unused", "csi": { "driver": "d" } }));
        let context = json!({ "fsGroup": 123 });
        let spec =
            json!({ "volumes": list, "containers": [container], "securityContext": context });
        let (volumes, pod) = (start(&ctx), Arc::new(pod(spec)));
        volumes.set_up(&pod).await.unwrap();
        let [disk, memory] = host_paths(&volumes, &pod).await;
        assert_eq!(group_and_mode(&disk), (123, 0o2777));
        assert_eq!(group_and_mode(&memory), (123, 0o3777));
        assert!(fs::write(memory.join("large"), vec![1; 2 << 20]).is_err());
        fs::write(disk.join("file"), "kept").unwrap();

        // Without its record, the set-up runs again.
        fs::remove_dir_all(ctx.config.run_dir.join("volumes")).unwrap();
        let volumes = start(&ctx);
        volumes.set_up(&pod).await.unwrap();
        assert_eq!(
            (read(disk.join("file")), names(&memory)),
            ("kept".into(), vec!["large".into()])
        );
        assert_eq!(volumes.local_paths("uid")["memory"], memory);

        let volumes = start(&ctx);
        assert!(volumes.remove_pod_dir("").await.is_err());
        for _ in 0..2 {
            volumes.remove_pod_dir("uid").await.unwrap();
        }
        assert_eq!(mounts_below(&ctx.config.pods_dir()), 0);
        assert!(names(ctx.config.pods_dir()).is_empty());
        assert!(names(ctx.config.run_dir.join("volumes")).is_empty());
    });
}

#[test]
fn projected_files_follow_their_sources() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let labels = json!({ "path": "labels", "fieldRef": { "fieldPath": "metadata.labels" } });
        let list = json!([
            { "name": "config", "configMap": { "name": "c" } },
            { "name": "secret", "secret": { "secretName": "s", "optional": true, "defaultMode": 0o400 } },
            { "name": "meta", "downwardAPI": { "items": [labels] } },
        ]);
        let spec = json!({ "volumes": list, "securityContext": { "fsGroup": 123 } });
        let pod = cluster.pod("app", spec, mounting(&list)).await;
        let volumes = start(&cluster.agent(directory));
        assert_eq!(
            volumes.set_up(&pod).await.unwrap_err().to_string(),
            "MountVolume.SetUp failed for volume \"config\" : configmap \"c\" not found"
        );
        cluster.config_map("c", json!({ "a": "1" })).await;
        until("the set-up succeeds", || async {
            volumes.set_up(&pod).await.is_ok()
        })
        .await;
        assert!(
            mounts(&volumes, &pod)
                .await
                .unwrap()
                .iter()
                .all(|mount| mount.readonly)
        );
        let [config, secret, meta] = host_paths(&volumes, &pod).await;
        assert_eq!(read(config.join("a")), "1");
        assert!(handles::is_mount_point(&secret).unwrap());

        cluster.config_map("c", json!({ "a": "2" })).await;
        until_holds(config.join("a"), "2").await;
        cluster.secret("s", json!({ "key": "value" })).await;
        until_holds(secret.join("key"), "value").await;
        assert_eq!(group_and_mode(secret.join("key")), (123, 0o440));
        let mut labelled = Pod::clone(&pod);
        labelled.metadata.labels = Some(object(json!({ "a": "b" })));
        volumes.update(&Arc::new(labelled));
        until_holds(meta.join("labels"), "a=\"b\"").await;

        volumes.tear_down(pod.uid()).await.unwrap();
        assert!(names(volumes.ctx.config.pod_dir(pod.uid())).is_empty());
    });
}

#[test]
fn tokens_rotate_and_survive_a_restart_without_the_api_server() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let label = json!({ "path": "label", "fieldRef": { "fieldPath": "metadata.labels['a']" } });
        let list = json!([{ "name": "api", "projected": { "sources": [
            { "serviceAccountToken": { "path": "token" } },
            { "downwardAPI": { "items": [label] } },
        ] } }]);
        let spec = json!({ "volumes": list, "securityContext": { "runAsUser": 1000 } });
        let pod = cluster.pod("app", spec, mounting(&list)).await;
        let ctx = cluster.agent(directory);
        let volumes = start(&ctx);
        volumes.set_up(&pod).await.unwrap();
        let [path] = host_paths(&volumes, &pod).await;
        let token = path.join("token");
        assert_eq!(
            (token.metadata().unwrap().uid(), mode(&token)),
            (1000, 0o600)
        );

        let expire = |volumes: &Volumes| {
            let state = volumes.state(pod.uid()).unwrap();
            lock(&state.record)
                .tokens
                .values_mut()
                .for_each(|token| token.renew_at = 0);
            state.changed.notify_one();
        };
        let first = read(&token);
        expire(&volumes);
        until("the token is renewed", || async { read(&token) != first }).await;
        let second = read(&token);
        ctx.tasks.shutdown().await;

        let volumes = start(&offline(directory));
        volumes.set_up(&pod).await.unwrap();
        expire(&volumes);
        let mut labelled = Pod::clone(&pod);
        labelled.metadata.labels = Some(object(json!({ "a": "b" })));
        volumes.update(&Arc::new(labelled));
        until_holds(path.join("label"), "b").await;
        assert_eq!(read(&token), second);
    });
}

#[test]
fn subpaths_are_created_pinned_and_confined() {
    in_mount_namespace(async |directory| {
        let volumes = start(&offline(directory));
        let with = |subpath: &str| {
            let mount = json!({ "name": "v", "mountPath": "/v", "subPath": subpath });
            let containers = json!([{ "name": "main", "volumeMounts": [mount] }]);
            pod(json!({ "volumes": [{ "name": "v", "emptyDir": {} }], "containers": containers }))
        };
        let [bound] = host_paths(&volumes, &with("a/b")).await;
        let volume = &volumes.local_paths("uid")["v"];
        assert_eq!([mode(volume.join("a")), mode(&bound)], [0o777; 2]);
        fs::write(volume.join("a/b/file"), "inside").unwrap();

        let outside = directory.join("outside");
        fs::create_dir_all(outside.join("b")).unwrap();
        fs::rename(volume.join("a"), volume.join("moved")).unwrap();
        symlink(&outside, volume.join("a")).unwrap();
        symlink("../..", volume.join("up")).unwrap();
        assert_eq!(read(bound.join("file")), "inside");
        symlink(outside.join("missing"), volume.join("dangling")).unwrap();
        for subpath in ["a", "a/b", "a/new", "up/new", "dangling", "dangling/new"] {
            let error = mounts(&volumes, &with(subpath)).await.unwrap_err();
            assert!(
                error
                    .to_string()
                    .ends_with("outside the volume, or through a broken link"),
                "{error}"
            );
        }
        assert_eq!(names(&outside), ["b"]);

        symlink(volume.join("moved"), volume.join("absolute")).unwrap();
        symlink("../v/absolute", volume.join("around")).unwrap();
        for subpath in ["absolute/b", "around/b"] {
            let [bound] = host_paths(&volumes, &with(subpath)).await;
            assert_eq!(read(bound.join("file")), "inside");
        }
        mounts(&volumes, &with("absolute/new")).await.unwrap();
        assert_eq!(names(volume.join("moved")), ["b", "new"]);

        symlink("moved/b/file", volume.join("link")).unwrap();
        for _ in 0..2 {
            let [bound] = host_paths(&volumes, &with("link")).await;
            assert_eq!((read(&bound), mounts_below(&bound)), ("inside".into(), 1));
        }
        volumes.remove_pod_dir("uid").await.unwrap();
        assert_eq!(mounts_below(&volumes.ctx.config.pods_dir()), 0);
    });
}

#[test]
fn the_tear_down_spares_host_data_and_host_mounts() {
    in_mount_namespace(async |directory| {
        let volumes = start(&offline(directory));
        // Below the shared root, so that mounts propagate between the host path and its bind mount.
        let host = volumes.ctx.config.root_dir.join("host");
        let mount = json!({ "name": "v", "mountPath": "/v", "subPath": "data" });
        let pod = pod(json!({
            "volumes": [{ "name": "v", "hostPath": { "path": host, "type": "DirectoryOrCreate" } }],
            "containers": [{ "name": "main", "volumeMounts": [mount] }],
            "securityContext": { "fsGroup": 123 },
        }));
        let [bound] = host_paths(&volumes, &pod).await;
        directory::mount_tmpfs(&host.join("data/disk"), "mode=755").unwrap();
        fs::write(bound.join("disk/file"), "kept").unwrap();
        assert!(volumes.local_paths("uid").is_empty());

        volumes.remove_pod_dir("uid").await.unwrap();
        assert_eq!(read(host.join("data/disk/file")), "kept");
        assert_eq!(group_and_mode(&host), (0, 0o755));
        assert_eq!(mounts_below(&volumes.ctx.config.pods_dir()), 0);
    });
}

/// Binds the claim `data` to a local volume for one node.
async fn bind_local_volume(cluster: &Cluster, path: &Path, node: &str, mode: &str) {
    let own = json!({ "metadata": { "name": "node", "labels": { "host": "node" } } });
    cluster.apply("Node", "nodes/node", own).await;
    let (modes, size) = (json!(["ReadWriteOnce"]), json!({ "storage": "1Gi" }));
    let spec = json!({ "accessModes": modes, "volumeMode": mode, "resources": { "requests": size }, "volumeName": "pv" });
    let claim =
        json!({ "metadata": { "name": "data" }, "spec": spec, "status": { "phase": "Bound" } });
    let (kind, url) = (
        "PersistentVolumeClaim",
        "namespaces/web/persistentvolumeclaims/data",
    );
    cluster.apply(kind, url, claim.clone()).await;
    let claim = cluster.apply(kind, &format!("{url}/status"), claim).await;
    let term =
        json!({ "matchExpressions": [{ "key": "host", "operator": "In", "values": [node] }] });
    let volume = json!({
        "metadata": { "name": "pv", "annotations": { "pv.beta.kubernetes.io/gid": "77" } },
        "spec": {
            "accessModes": modes, "volumeMode": mode, "capacity": size, "local": { "path": path }, "mountOptions": ["noexec"],
            "claimRef": { "namespace": "web", "name": "data", "uid": claim["metadata"]["uid"] },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
        },
    });
    cluster
        .apply("PersistentVolume", "persistentvolumes/pv", volume)
        .await;
}

async fn claiming_pod(cluster: &Cluster, name: &str, policy: &str) -> Arc<Pod> {
    let list = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }]);
    let context = json!({ "fsGroup": 123, "fsGroupChangePolicy": policy });
    let spec = json!({ "volumes": list, "securityContext": context });
    cluster.pod(name, spec, mounting(&list)).await
}

#[test]
fn a_read_write_once_pod_volume_has_one_user_across_restarts() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let data = directory.join("data");
        fs::create_dir(&data).unwrap();
        bind_local_volume(&cluster, &data, "node", "Filesystem").await;
        let admin = cluster.client("admin", "system:masters");
        let api = kube::Api::<k8s_openapi::api::core::v1::PersistentVolume>::all(admin);
        let modes =
            kube::api::Patch::Merge(json!({ "spec": { "accessModes": ["ReadWriteOncePod"] } }));
        api.patch("pv", &Default::default(), &modes).await.unwrap();
        let a = claiming_pod(&cluster, "a", "Always").await;
        let b = claiming_pod(&cluster, "b", "Always").await;
        let volumes = start(&cluster.agent(directory));
        let (first, second) = match tokio::join!(volumes.set_up(&a), volumes.set_up(&b)) {
            (Ok(()), Err(_)) => (a, b),
            (Err(_), Ok(())) => (b, a),
            both => panic!("{both:?}"),
        };
        let restarted = start(&cluster.agent(directory));
        let error = restarted.set_up(&second).await.unwrap_err().to_string();
        assert!(error.contains("already in use by another pod"), "{error}");
        restarted.tear_down(first.uid()).await.unwrap();
        restarted.set_up(&second).await.unwrap();
    });
}

#[test]
fn a_local_volume_gets_its_group_and_outlives_its_pods() {
    in_mount_namespace(async |directory| {
        let (cluster, data) = (Cluster::start().await, directory.join("data"));
        fs::create_dir_all(data.join("sub")).unwrap();
        fs::write(data.join("sub/file"), "kept").unwrap();
        fs::write(directory.join("outside"), "").unwrap();
        symlink(directory.join("outside"), data.join("link")).unwrap();
        bind_local_volume(&cluster, &data, "node", "Filesystem").await;
        let pod = claiming_pod(&cluster, "first", "OnRootMismatch").await;
        let volumes = start(&cluster.agent(directory));
        volumes.set_up(&pod).await.unwrap();
        assert_eq!(group_and_mode(&data), (123, 0o2770));
        assert_eq!(group_and_mode(data.join("sub/file")), (123, 0o660));
        assert_eq!(group_and_mode(directory.join("outside")), (0, 0o600));

        let restarted = start(&offline(directory));
        restarted.set_up(&pod).await.unwrap();
        assert_eq!(restarted.supplemental_groups(pod.uid()), [77]);
        let [path] = host_paths(&restarted, &pod).await;
        let flags = rustix::fs::statvfs(&path).unwrap().f_flag;
        assert!(flags.contains(rustix::fs::StatVfsMountFlags::NOEXEC));
        fs::write(path.join("new"), "").unwrap();
        volumes.remove_pod_dir(pod.uid()).await.unwrap();
        assert_eq!(read(data.join("sub/file")), "kept");

        for (name, policy, expected) in [
            ("second", "OnRootMismatch", 0o600),
            ("third", "Always", 0o660),
        ] {
            let pod = claiming_pod(&cluster, name, policy).await;
            volumes.set_up(&pod).await.unwrap();
            assert_eq!(mode(data.join("new")), expected, "{policy}");
            volumes.tear_down(pod.uid()).await.unwrap();
        }
    });
}

#[test]
fn the_volume_of_another_node_is_refused() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        bind_local_volume(&cluster, directory, "other", "Filesystem").await;
        let pod = claiming_pod(&cluster, "app", "Always").await;
        let error = start(&cluster.agent(directory))
            .set_up(&pod)
            .await
            .unwrap_err();
        assert!(
            error.to_string().contains("NodeAffinity check failed"),
            "{error}"
        );
    });
}

#[test]
fn variables_come_from_a_file_in_an_empty_dir() {
    in_mount_namespace(async |directory| {
        let cluster = Cluster::start().await;
        let from = json!({ "fileKeyRef": { "volumeName": "v", "path": "env", "key": "KEY" } });
        let spec = json!({ "volumes": [{ "name": "v", "emptyDir": {} }] });
        let container = json!({ "env": [{ "name": "A", "valueFrom": from }] });
        let pod = cluster.pod("app", spec, container).await;
        let ctx = cluster.agent(directory);
        let volumes = start(&ctx);
        volumes.set_up(&pod).await.unwrap();
        let file = volumes.local_paths(pod.uid())["v"].join("env");
        let environment = Environment::new(&ctx, volumes.objects.clone(), volumes, Amounts::new());
        let variables = || environment.variables(&pod, &pod.pod_spec().containers[0], &[]);
        fs::write(&file, "OTHER='1'").unwrap();
        assert!(
            variables()
                .await
                .unwrap_err()
                .to_string()
                .contains("\"KEY\" not found")
        );
        fs::write(&file, "KEY='2'").unwrap();
        assert!(
            variables()
                .await
                .unwrap()
                .contains(&("A".into(), "2".into()))
        );
    });
}

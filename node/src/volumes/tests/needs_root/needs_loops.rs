//! Local volumes on loop devices.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use client::View;
use node_base::command;
use node_base::spec::PodExt;
use rustix::fs::{StatVfsMountFlags, statvfs};
use serde_json::json;

use super::{
    bind_local_volume, claiming_pod, group_and_mode, host_paths, in_mount_namespace, mounting,
    mounts_below, start,
};
use crate::volumes::tests::{Cluster, offline, read};

const SIZE: u64 = 20 << 20;

/// A blank device, which is detached when this is dropped.
struct Loop(PathBuf);

impl Loop {
    async fn new(directory: &Path) -> Self {
        let image = directory.join("image");
        File::create(&image).unwrap().set_len(SIZE).unwrap();
        let name = command::run("losetup", &["--find", "--show", image.to_str().unwrap()]).await;
        Self(name.unwrap().trim().into())
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        _ = Command::new("losetup").arg("-d").arg(&self.0).status();
    }
}

#[test]
fn a_device_is_formatted_only_while_it_is_blank() {
    in_mount_namespace(async |directory| {
        let (cluster, device) = (Cluster::start().await, Loop::new(directory).await);
        bind_local_volume(&cluster, &device.0, "node", "Filesystem").await;
        let volumes = start(&cluster.agent(directory));
        let list = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "data", "readOnly": true } }]);
        let reader = cluster
            .pod("reader", json!({ "volumes": list }), mounting(&list))
            .await;
        let error = volumes.set_up(&reader).await.unwrap_err().to_string();
        assert!(
            error.contains("a read-only volume is not formatted"),
            "{error}"
        );

        let first = claiming_pod(&cluster, "first", "Always").await;
        let second = claiming_pod(&cluster, "second", "Always").await;
        let ([one], [other]) = tokio::join!(
            host_paths::<1>(&volumes, &first),
            host_paths::<1>(&volumes, &second)
        );
        fs::write(one.join("file"), "kept").unwrap();
        assert_eq!(read(other.join("file")), "kept");
        assert_eq!(group_and_mode(&one).0, 123);
        assert!(
            statvfs(&one)
                .unwrap()
                .f_flag
                .contains(StatVfsMountFlags::NOEXEC)
        );
        for pod in [&first, &second] {
            volumes.remove_pod_dir(pod.uid()).await.unwrap();
        }
        for pod in [&reader, &first] {
            let [path] = host_paths(&volumes, pod).await;
            assert_eq!(read(path.join("file")), "kept");
            volumes.remove_pod_dir(pod.uid()).await.unwrap();
        }
        assert_eq!(mounts_below(&volumes.ctx.config.pods_dir()), 0);

        // Without its superblock, blkid takes the device for an empty one.
        let raw = File::options().write(true).open(&device.0).unwrap();
        raw.write_all_at(&[0; 4096], 0).unwrap();
        raw.sync_all().unwrap();
        let damaged = fs::read(&device.0).unwrap();
        let error = volumes.set_up(&first).await.unwrap_err().to_string();
        assert!(error.contains("is not blank"), "{error}");
        assert!(fs::read(&device.0).unwrap() == damaged);
    });
}

#[test]
fn a_raw_device_is_linked_measured_and_never_mounted() {
    in_mount_namespace(async |directory| {
        let (cluster, device) = (Cluster::start().await, Loop::new(directory).await);
        bind_local_volume(&cluster, &device.0, "node", "Block").await;
        let volumes = start(&cluster.agent(directory));
        let wrong = claiming_pod(&cluster, "wrong", "Always").await;
        let error = volumes.set_up(&wrong).await.unwrap_err().to_string();
        assert!(
            error.ends_with("has volumeMode Block, but is specified in volumeMounts"),
            "{error}"
        );

        for (is_read_only, permissions) in [(false, "mrw"), (true, "r")] {
            let claim = json!({ "claimName": "data", "readOnly": is_read_only });
            let spec = json!({ "volumes": [{ "name": "v", "persistentVolumeClaim": claim }] });
            let container = json!({ "volumeDevices": [{ "name": "v", "devicePath": "/dev/v" }] });
            let pod = cluster.pod(permissions, spec, container).await;
            volumes.set_up(&pod).await.unwrap();

            let restarted = start(&offline(directory));
            let devices = restarted
                .devices(&pod, &pod.pod_spec().containers[0])
                .await
                .unwrap();
            let link = Path::new(&devices[0].host_path);
            assert_eq!(link.read_link().unwrap(), device.0);
            assert_eq!(devices[0].permissions, permissions);
            assert_eq!(restarted.usage().await[0].filesystem.capacity, SIZE);
            restarted.tear_down(pod.uid()).await.unwrap();
            assert!(!link.is_symlink() && device.0.exists());
        }
    });
}

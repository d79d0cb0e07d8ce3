//! Clean-up and measuring beside bind mounts of the same file system, which no device number reveals.

use std::fs::{self, File};
use std::io::ErrorKind::ResourceBusy;
use std::path::{Path, PathBuf};

use rustix::mount::mount_bind;

use super::{in_mount_namespace, mounts_below};
use crate::logs::remove_pod_logs;
use crate::stats::disk;
use crate::volumes::tests::{names, read};
use crate::volumes::{cleanup, subpath};

const PUBLISHED: &str = "pod/volumes/kubernetes.io~csi/pv/mount";

/// Mounts `data`, which holds `file`, at a path in `directory`.
fn mount_data(directory: &Path, target: &str) -> PathBuf {
    let (data, target) = (directory.join("data"), directory.join(target));
    for path in [&data, &target] {
        fs::create_dir_all(path).unwrap();
    }
    fs::write(data.join("file"), "kept").unwrap();
    mount_bind(&data, &target).unwrap();
    target
}

#[test]
fn csi_volumes_are_left_to_their_driver() {
    in_mount_namespace(async |directory| {
        let (pod, published) = (directory.join("pod"), mount_data(directory, PUBLISHED));
        let record = published.with_file_name("vol_data.json");
        fs::write(&record, "{}").unwrap();
        // The name is special only in its place.
        mount_data(
            directory,
            "pod/volumes/kubernetes.io~empty-dir/v/kubernetes.io~csi",
        );
        cleanup::remove_all_but_csi(&pod).unwrap();
        assert_eq!(
            cleanup::remove_empty_volume_dirs(&pod).unwrap_err().kind(),
            ResourceBusy
        );
        assert_eq!(names(pod.join("volumes")), ["kubernetes.io~csi"]);
        assert_eq!([read(published.join("file")), read(record)], ["kept", "{}"]);
    });
}

#[test]
fn a_reset_unmounts_only_idle_volumes() {
    for target in [PUBLISHED, "pod/volume-subpaths/v/main/0"] {
        in_mount_namespace(async |directory| {
            let (pod, mounted) = (directory.join("pod"), mount_data(directory, target));
            let open = File::open(mounted.join("file")).unwrap();
            let error = cleanup::remove_pod_without_drivers(&pod).unwrap_err();
            assert_eq!((error.kind(), mounts_below(&pod)), (ResourceBusy, 1));
            drop(open);
            cleanup::remove_pod_without_drivers(&pod).unwrap();
            assert_eq!(names(directory), ["data"]);
            assert_eq!(read(directory.join("data/file")), "kept");
        });
    }
}

#[test]
fn a_busy_mount_keeps_no_other_mounted() {
    for busy in ["a", "b", "c"] {
        in_mount_namespace(async |directory| {
            let staged = directory.join("staged");
            for volume in ["a", "b", "c"] {
                mount_data(directory, &format!("staged/{volume}"));
            }
            let _open = File::open(staged.join(busy).join("file")).unwrap();
            let error = cleanup::unmount_idle(&staged).unwrap_err();
            assert_eq!((error.kind(), mounts_below(&staged)), (ResourceBusy, 1));
        });
    }
}

#[test]
fn a_mount_among_the_logs_is_neither_counted_nor_emptied() {
    in_mount_namespace(async |directory| {
        let logs = directory.join("pods/web_app_uid");
        mount_data(directory, "pods/web_app_uid/mount");
        assert_eq!(disk::usage(&logs).unwrap().inodes, 1);
        remove_pod_logs(directory, "uid").unwrap();
        assert!(!logs.exists());
        assert_eq!(read(directory.join("data/file")), "kept");
    });
}

#[test]
fn an_unreadable_subpath_bind_is_replaced() {
    in_mount_namespace(async |directory| {
        let (volume, target) = (mount_data(directory, "volume"), directory.join("bind"));
        // `ELOOP` stands in for the `ESTALE` of NFS and the `ENOTCONN` of FUSE.
        std::os::unix::fs::symlink(&target, &target).unwrap();
        subpath::bind(&volume, Path::new("file"), &target, || Ok(())).unwrap();
        assert_eq!(read(target), "kept");
    });
}

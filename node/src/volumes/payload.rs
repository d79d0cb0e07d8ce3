//! The files of a projected volume, computed from its sources without IO.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    ConfigMap, ConfigMapProjection, DownwardAPIVolumeFile, KeyToPath, Pod, Secret, SecretProjection,
};
use node_base::context::Amounts;

use super::ledger::{Room, cost};
use super::{Cause, plan};
use crate::downward;
use crate::stats::storage::Usage;

const MAX_PATH_LENGTH: usize = 4096;
const MAX_NAME_LENGTH: usize = 255;
/// What a file takes in the agent besides its path and data.
const FILE_OVERHEAD_BYTES: usize = 256;
/// A tmpfs keeps the link to a longer name in a page of its own.
const MAX_INLINE_NAME_LENGTH: usize = 120;

/// One source of a volume, as it was fetched.
pub(super) enum Source {
    ConfigMap(Arc<ConfigMap>, ConfigMapProjection),
    Secret(Arc<Secret>, SecretProjection),
    Downward(Vec<DownwardAPIVolumeFile>),
    /// A token, a key or certificates.
    Private {
        path: String,
        text: String,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct File<'a> {
    /// Borrowed where possible: a volume can list one large key many times.
    pub(super) data: Cow<'a, [u8]>,
    pub(super) mode: u32,
    pub(super) owner: Option<u32>,
}

/// Files by validated relative path. A later file replaces an earlier one of the same path.
#[derive(Debug)]
pub(super) struct Payload<'a> {
    files: BTreeMap<PathBuf, File<'a>>,
    default_mode: i32,
    room: Room,
    /// A rough count that stops an oversized payload early.
    bytes: usize,
}

impl<'a> Payload<'a> {
    pub(super) fn new(default_mode: i32, room: Room) -> Self {
        Self {
            files: BTreeMap::new(),
            default_mode,
            room,
            bytes: 0,
        }
    }

    pub(super) fn files(&self) -> &BTreeMap<PathBuf, File<'a>> {
        &self.files
    }

    /// Fails if the files do not fit in the room.
    pub(super) fn add_all(
        &mut self,
        sources: &'a [Source],
        pod: &Pod,
        allocatable: &Amounts,
    ) -> Result<(), Cause> {
        for source in sources {
            match source {
                Source::ConfigMap(config_map, from) => {
                    let items = from.items.as_deref().unwrap_or_default();
                    self.add_config_map(config_map, items, from.optional == Some(true))?;
                }
                Source::Secret(secret, from) => {
                    let items = from.items.as_deref().unwrap_or_default();
                    self.add_secret(secret, items, from.optional == Some(true))?;
                }
                Source::Downward(items) => self.add_downward(pod, items, allocatable)?,
                Source::Private { path, text } => self.add_private(pod, path, text)?,
            }
        }
        match cost(self.usage()) > self.room.bytes {
            true => Err(self.room.error.into()),
            false => Ok(()),
        }
    }

    /// What the volume will use in the layout of `atomic_writer`.
    fn usage(&self) -> Usage {
        let block_bytes = self.room.block_bytes;
        // The volume's root, the directory of the files, and the link to it.
        let mut usage = Usage::new(0, 3);
        let mut previous = Path::new("");
        for (path, file) in &self.files {
            let shared = path
                .iter()
                .zip(previous)
                .take_while(|(one, other)| one == other)
                .count();
            usage.inodes += (path.iter().count() - shared) as u64;
            usage.bytes += (file.data.len() as u64).next_multiple_of(block_bytes);
            if let Some(linked) = path.iter().next().filter(|_| shared == 0) {
                usage.inodes += 1;
                usage.bytes += block_bytes * u64::from(linked.len() > MAX_INLINE_NAME_LENGTH);
            }
            previous = path.as_path();
        }
        usage
    }

    fn add_config_map(
        &mut self,
        config_map: &'a ConfigMap,
        items: &[KeyToPath],
        is_optional: bool,
    ) -> Result<(), Cause> {
        let text = config_map.data.iter().flatten();
        let binary = config_map.binary_data.iter().flatten();
        let data = (text.map(|(key, value)| (key, value.as_bytes())))
            .chain(binary.map(|(key, value)| (key, &*value.0)));
        let missing = (!is_optional).then_some("configmap references non-existent config key");
        self.add_keys(data.collect(), items, missing)
    }

    fn add_secret(
        &mut self,
        secret: &'a Secret,
        items: &[KeyToPath],
        is_optional: bool,
    ) -> Result<(), Cause> {
        let data = secret.data.iter().flatten();
        let data = data.map(|(key, value)| (key, &*value.0));
        let missing = (!is_optional).then_some("references non-existent secret key");
        self.add_keys(data.collect(), items, missing)
    }

    fn add_downward(
        &mut self,
        pod: &Pod,
        items: &[DownwardAPIVolumeFile],
        allocatable: &Amounts,
    ) -> Result<(), Cause> {
        for item in items {
            let value = match (&item.field_ref, &item.resource_field_ref) {
                (Some(field), _) => downward::metadata_field(pod, &field.field_path)?,
                (None, Some(resource)) => downward::resource(pod, None, resource, allocatable)?,
                (None, None) => String::new(),
            };
            self.add(&item.path, value.into_bytes(), item.mode, None)?;
        }
        Ok(())
    }

    /// The file is private to the pod's user or `fsGroup` if it has one.
    fn add_private(&mut self, pod: &Pod, path: &str, text: &'a str) -> Result<(), Cause> {
        let owner = plan::common_user(pod);
        let mode = owner.or(plan::fs_group(pod)).map(|_| 0o600);
        self.add(path, text.as_bytes(), mode, owner)
    }

    /// Adds the listed keys, or all. `missing` is the error for an absent key, if that is one.
    fn add_keys(
        &mut self,
        data: BTreeMap<&String, &'a [u8]>,
        items: &[KeyToPath],
        missing: Option<&str>,
    ) -> Result<(), Cause> {
        if items.is_empty() {
            for (key, value) in &data {
                self.add(key, *value, None, None)?;
            }
        }
        for item in items {
            match (data.get(&item.key), missing) {
                (Some(value), _) => self.add(&item.path, *value, item.mode, None)?,
                (None, Some(error)) => {
                    return Err(Cause::Invalid(format!("{error}: {}", item.key)));
                }
                (None, None) => {}
            }
        }
        Ok(())
    }

    pub(super) fn add(
        &mut self,
        path: &str,
        data: impl Into<Cow<'a, [u8]>>,
        mode: Option<i32>,
        owner: Option<u32>,
    ) -> Result<(), Cause> {
        let data = data.into();
        self.bytes += path.len() + data.len() + FILE_OVERHEAD_BYTES;
        if self.bytes as u64 > self.room.bytes {
            return Err(self.room.error.into());
        }
        let file = File {
            data,
            mode: mode.unwrap_or(self.default_mode).cast_unsigned() & 0o777,
            owner,
        };
        self.files.insert(validate(path)?, file);
        Ok(())
    }
}

/// A path must stay inside the volume and clear of the atomic writer's `..` names.
fn validate(path: &str) -> Result<PathBuf, Cause> {
    let clean = plan::clean(path);
    let problem = if path.starts_with('/') {
        "must be relative path"
    } else if plan::has_backstep(path) {
        "must not contain '..'"
    } else if clean == Path::new("") {
        "must not be empty"
    } else if clean.as_os_str().as_encoded_bytes().starts_with(b"..") {
        "must not start with '..'"
    } else if path.len() > MAX_PATH_LENGTH || clean.iter().any(|one| one.len() > MAX_NAME_LENGTH) {
        "too long"
    } else {
        return Ok(clean);
    };
    Err(Cause::Invalid(format!("invalid path: {problem}: {path}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::{ROOM, object, pod};

    #[test]
    fn items_select_rename_and_set_modes() {
        let source = object(json!({ "data": { "a": "1" }, "binaryData": { "b": "AP8=" } }));
        let files = |items, is_optional| {
            let mut payload = Payload::new(0o644, ROOM);
            payload.add_config_map(&source, &object::<Vec<_>>(items), is_optional)?;
            let files = payload.files.into_iter();
            Ok::<Vec<_>, Cause>(
                files
                    .map(|(path, file)| (path, file.data.into_owned(), file.mode))
                    .collect(),
            )
        };
        let all = [
            ("a".into(), b"1".into(), 0o644),
            ("b".into(), vec![0, 255], 0o644),
        ];
        assert_eq!(files(json!([]), false).unwrap(), all);
        let items =
            json!([{ "key": "a", "path": "./x//y", "mode": 0o400 }, { "key": "c", "path": "c" }]);
        assert_eq!(
            files(items.clone(), true).unwrap(),
            [("x/y".into(), b"1".into(), 0o400)]
        );
        let error = files(items, false).unwrap_err().to_string();
        assert_eq!(error, "configmap references non-existent config key: c");
    }

    #[test]
    fn paths_stay_inside_the_volume() {
        for path in [
            "",
            ".",
            "/a",
            "a/../b",
            "..data",
            "./..data",
            &"a".repeat(256),
        ] {
            assert!(validate(path).is_err(), "{path}");
        }
        assert!(validate("a/..b").is_ok());
    }

    #[test]
    fn tiny_files_and_directories_take_room() {
        let fits = |count, directory: &str| {
            let file = |index| Source::Private {
                path: format!("{index}/{directory}f"),
                text: "x".into(),
            };
            let sources = Vec::from_iter((0..count).map(file));
            let mut payload = Payload::new(0o644, ROOM);
            payload
                .add_all(&sources, &pod(json!({})), &Amounts::new())
                .is_ok()
        };
        // A block, and the inodes of the file, its directory and the link: 7 KiB.
        assert!(fits(145, ""));
        assert!(!fits(146, ""));
        assert!(!fits(2, &"d/".repeat(600)));
    }
}

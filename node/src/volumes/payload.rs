//! The files of a projected volume, computed from its sources without IO.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{ConfigMap, DownwardAPIVolumeFile, KeyToPath, Pod, Secret};

use super::{Cause, plan};
use crate::context::Amounts;
use crate::downward;

/// A volume can list one large key many times. This bounds the memory that it takes in the agent.
const MAX_BYTES: usize = 64 << 20;
const MAX_PATH_LENGTH: usize = 4096;
const MAX_NAME_LENGTH: usize = 255;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct File {
    pub(super) data: Vec<u8>,
    pub(super) mode: u32,
    pub(super) owner: Option<u32>,
}

/// Files by validated relative path. A later file replaces an earlier one of the same path.
#[derive(Debug)]
pub(super) struct Payload {
    files: BTreeMap<PathBuf, File>,
    default_mode: i32,
    bytes: usize,
}

impl Payload {
    pub(super) fn new(default_mode: i32) -> Self {
        Self {
            files: BTreeMap::new(),
            default_mode,
            bytes: 0,
        }
    }

    pub(super) fn files(&self) -> &BTreeMap<PathBuf, File> {
        &self.files
    }

    pub(super) fn add_config_map(
        &mut self,
        config_map: &ConfigMap,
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

    pub(super) fn add_secret(
        &mut self,
        secret: &Secret,
        items: &[KeyToPath],
        is_optional: bool,
    ) -> Result<(), Cause> {
        let data = secret.data.iter().flatten();
        let data = data.map(|(key, value)| (key, &*value.0));
        let missing = (!is_optional).then_some("references non-existent secret key");
        self.add_keys(data.collect(), items, missing)
    }

    pub(super) fn add_downward(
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
            self.add(&item.path, value.as_bytes(), item.mode, None)?;
        }
        Ok(())
    }

    /// A token is private to the pod's user or `fsGroup` if it has one.
    pub(super) fn add_token(&mut self, pod: &Pod, path: &str, token: &str) -> Result<(), Cause> {
        let owner = plan::common_user(pod);
        let mode = owner.or(plan::fs_group(pod)).map(|_| 0o600);
        self.add(path, token.as_bytes(), mode, owner)
    }

    /// Adds the listed keys, or all. `missing` is the error for an absent key, if that is one.
    fn add_keys(
        &mut self,
        data: BTreeMap<&String, &[u8]>,
        items: &[KeyToPath],
        missing: Option<&str>,
    ) -> Result<(), Cause> {
        if items.is_empty() {
            for (key, value) in &data {
                self.add(key, value, None, None)?;
            }
        }
        for item in items {
            match (data.get(&item.key), missing) {
                (Some(value), _) => self.add(&item.path, value, item.mode, None)?,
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
        data: &[u8],
        mode: Option<i32>,
        owner: Option<u32>,
    ) -> Result<(), Cause> {
        self.bytes += path.len() + data.len();
        if self.bytes > MAX_BYTES {
            let message = format!("the volume's files are larger than {MAX_BYTES} bytes");
            return Err(Cause::Invalid(message));
        }
        let file = File {
            data: data.into(),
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
    use crate::volumes::tests::object;

    #[test]
    fn items_select_rename_and_set_modes() {
        let source = object(json!({ "data": { "a": "1" }, "binaryData": { "b": "AP8=" } }));
        let files = |items, is_optional| {
            let mut payload = Payload::new(0o644);
            payload.add_config_map(&source, &object::<Vec<_>>(items), is_optional)?;
            let files = payload.files.into_iter();
            Ok::<Vec<_>, Cause>(
                files
                    .map(|(path, file)| (path, file.data, file.mode))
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
    fn paths_and_sizes_are_bounded() {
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
        let (mut payload, data) = (Payload::new(0o644), vec![0; 1 << 20]);
        assert!(
            (0..64)
                .try_for_each(|_| payload.add("a", &data, None, None))
                .is_err()
        );
    }
}

//! What a directory of manifests says: all objects of its `*.yaml`, `*.yml` and `*.json`, in the order of
//! the files' names.
#![allow(
    clippy::disallowed_methods,
    reason = "it reads modification times and /proc, and no simulation runs it"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::inventory::Item;

/// A manifest larger than this is none.
const FILE_MAX: u64 = 16 << 20;
/// For this long, an empty file is taken to have been truncated by a writer.
const TRUNCATED_GRACE: Duration = Duration::from_secs(5);
/// In place of the checksum of a file of length 0.
pub(super) const EMPTY: &str = "empty";
/// The fields of an exported object that describe its old instance. An apply that has them is rejected.
const SERVER_FIELDS: [&str; 6] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];
/// Gives an object that has only a name a field to own: only objects with fields of ours are deleted.
const OWNED_ANNOTATION: &str = "trireme.io/manifest";

/// Names, sizes and times of files; an error is one as well.
pub(super) type Stamp = Result<BTreeMap<PathBuf, (u64, Option<SystemTime>)>, String>;

/// An object and where it stands.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Manifest {
    pub(super) file: String,
    pub(super) item: Item,
    pub(super) object: Value,
}

/// What was read.
#[derive(Debug)]
pub(super) struct Directory {
    /// In the order in which they are applied.
    pub(super) objects: Vec<Manifest>,
    pub(super) troubles: Vec<String>,
    /// Whether everything could be read.
    pub(super) is_complete: bool,
    /// Of the files that could be read, by name.
    pub(super) checksums: BTreeMap<String, String>,
}

/// Tells a directory from another one at the same path.
pub(super) struct Identity {
    /// May change with a reboot.
    pub(super) device: u64,
    pub(super) inode: u64,
    /// Inode numbers are reused. 0 if the file system does not record it.
    pub(super) created_nanos: u128,
}

/// `None` if the directory is missing or inaccessible.
pub(super) fn identity(dir: &Path) -> Option<Identity> {
    let metadata = fs::metadata(dir).ok()?;
    let created = metadata
        .created()
        .ok()
        .and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok());
    Some(Identity {
        device: metadata.dev(),
        inode: metadata.ino(),
        created_nanos: created.unwrap_or_default().as_nanos(),
    })
}

/// What tells whether a file has changed.
pub(super) fn stamp(dir: &Path) -> Stamp {
    let of = |path: PathBuf| {
        let metadata = fs::metadata(&path)?;
        io::Result::Ok((path, (metadata.len(), metadata.modified().ok())))
    };
    let files = list(dir).and_then(|files| files.into_iter().map(of).collect());
    files.map_err(|error| error.to_string())
}

/// Whether a file may be incomplete: it has just been truncated, or a process that we can see has it open for writing.
pub(super) fn is_being_written(stamp: &Stamp, now: SystemTime) -> bool {
    let Ok(files) = stamp else { return false };
    let is_recent = |at: SystemTime| {
        now.duration_since(at)
            .is_ok_and(|age| age < TRUNCATED_GRACE)
    };
    if files
        .values()
        .any(|(size, at)| *size == 0 && at.is_some_and(is_recent))
    {
        return true;
    }
    let paths = Vec::from_iter(files.keys().filter_map(|path| fs::canonicalize(path).ok()));
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
    let mut descriptors =
        entries("/proc".into()).flat_map(|process| entries(process.path().join("fd")));
    descriptors.any(|link| {
        // The link's own mode is the descriptor's access mode.
        fs::read_link(link.path()).is_ok_and(|target| paths.contains(&target))
            && link
                .metadata()
                .is_ok_and(|link| link.permissions().mode() & 0o200 != 0)
    })
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if api::codec::is_manifest(&path) && !path.is_dir() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Reads all files.
pub(super) fn read(dir: &Path) -> Directory {
    let mut said = Directory {
        objects: Vec::new(),
        troubles: Vec::new(),
        is_complete: true,
        checksums: BTreeMap::new(),
    };
    let files = match list(dir) {
        Ok(files) => files,
        Err(error) => {
            said.refuse(format!("cannot read {}: {error}", dir.display()));
            return said;
        }
    };
    for path in files {
        let file = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let objects = contents(&path).and_then(|bytes| {
            said.checksums.insert(file.clone(), checksum(&bytes));
            objects(&bytes)
        });
        match objects {
            Ok(objects) => said.add(&file, objects),
            Err(why) => said.refuse(format!("{file}: {why}")),
        }
    }
    said.objects.sort_by_key(|one| one.item.rank);
    said
}

/// The first four digits of `sha256sum`. More would let readers of ConfigMaps confirm guesses of a Secret in the file.
fn checksum(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return EMPTY.into();
    }
    let hash = digest(&SHA256, bytes);
    hex::encode(&hash.as_ref()[..2])
}

impl Directory {
    /// The keys of all objects.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        self.objects.iter().map(|one| one.item.key()).collect()
    }

    fn refuse(&mut self, why: String) {
        self.troubles.push(why);
        self.is_complete = false;
    }

    fn add(&mut self, file: &str, objects: Vec<Value>) {
        for object in objects {
            let item = match Item::of(&object) {
                Ok(item) => item,
                Err(why) => {
                    self.refuse(format!("{file}: {why}"));
                    continue;
                }
            };
            match self.objects.iter().find(|known| known.item.is_same(&item)) {
                Some(known) => {
                    let known = &known.file;
                    self.troubles
                        .push(format!("{file}: {item} is in {known} already"));
                }
                None => self.objects.push(Manifest {
                    file: file.to_string(),
                    item,
                    object: prepared(object),
                }),
            }
        }
    }
}

fn contents(path: &Path) -> Result<Vec<u8>, String> {
    let size = fs::metadata(path).map_err(|error| error.to_string())?.len();
    if size > FILE_MAX {
        return Err(format!(
            "the file has {size} bytes; the limit is {FILE_MAX}"
        ));
    }
    fs::read(path).map_err(|error| error.to_string())
}

/// The objects of some YAML or JSON; lists are what they hold.
///
/// # Errors
///
/// If the text is malformed, or the `items` of a list are not a list.
pub fn objects(bytes: &[u8]) -> Result<Vec<Value>, String> {
    let mut objects = Vec::new();
    for doc in api::codec::yaml::parse_all(bytes).map_err(|error| error.to_string())? {
        let value = serde_json::from_str(&doc.to_string());
        flatten(value.map_err(|error| error.to_string())?, &mut objects)?;
    }
    Ok(objects)
}

fn flatten(mut value: Value, objects: &mut Vec<Value>) -> Result<(), String> {
    let item_kind = value["kind"]
        .as_str()
        .and_then(|kind| kind.strip_suffix("List"));
    let Some(item_kind) = item_kind
        .filter(|_| value.get("items").is_some())
        .map(Value::from)
    else {
        objects.push(value);
        return Ok(());
    };
    let items = match value["items"].take() {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        _ => return Err("`items` is not a list".into()),
    };
    for mut item in items {
        // The items of a typed list, such as a ConfigMapList, have no type of their own.
        if item.is_object() && item["kind"].is_null() && item["apiVersion"].is_null() {
            item["kind"] = item_kind.clone();
            item["apiVersion"] = value["apiVersion"].clone();
        }
        flatten(item, objects)?;
    }
    Ok(())
}

/// A named object as it is applied.
fn prepared(mut object: Value) -> Value {
    fn has_scalar(value: &Value) -> bool {
        match value {
            Value::Null => false,
            Value::Array(items) => items.iter().any(has_scalar),
            Value::Object(fields) => fields.values().any(has_scalar),
            _ => true,
        }
    }
    let has_more = |value: &Value, known: &[&str]| {
        let mut fields = value.as_object().into_iter().flatten();
        fields.any(|(key, value)| !known.contains(&key.as_str()) && has_scalar(value))
    };
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|key, _| !SERVER_FIELDS.contains(&key.as_str()));
    }
    if !has_more(&object, &["apiVersion", "kind", "metadata", "status"])
        && !has_more(&object["metadata"], &["name", "namespace"])
    {
        object["metadata"]["annotations"] = json!({OWNED_ANNOTATION: "true"});
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, name: &str, text: &str) {
        fs::write(dir.join(name), text).unwrap();
    }

    const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: ns}\n";

    #[test]
    fn files_are_documents_and_lists_and_namespaces_come_first() {
        let dir = tempfile::tempdir().unwrap();
        let two = format!(
            "# first\n---\n{MAP}---  # second\nkind: Namespace\napiVersion: v1\nmetadata: {{name: ns}}\n---\n"
        );
        write(dir.path(), "a.yaml", &two);
        let list = r#"{"kind":"List","apiVersion":"v1","items":[{"kind":"Pod","apiVersion":"v1","metadata":{"name":"p"}}]}"#;
        write(dir.path(), "b.json", list);
        write(dir.path(), "c.yaml", "");
        write(dir.path(), ".d.yaml", "{");
        write(dir.path(), "readme", "{");
        let before = stamp(dir.path()).unwrap();
        let said = read(dir.path());
        assert_eq!(said.troubles, Vec::<String>::new());
        let items: Vec<String> = said
            .objects
            .iter()
            .map(|one| one.item.to_string())
            .collect();
        assert_eq!(items, ["Namespace ns", "ConfigMap ns/a", "Pod p"]);
        write(dir.path(), "c.yaml", "# changed\n");
        assert_ne!(stamp(dir.path()).unwrap(), before);
    }

    #[test]
    fn files_are_read_as_kubectl_reads_them() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("folder.yaml")).unwrap();
        let read = |bytes: &[u8]| {
            fs::write(dir.path().join("a.yaml"), bytes).unwrap();
            let said = read(dir.path());
            said.is_complete
                .then(|| Vec::from_iter(said.objects.into_iter().map(|one| one.object)))
        };
        let map = |name: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"k": "v"}});
        let (a, b) = (map("a"), map("b"));
        let untyped =
            "{metadata: {name: b, uid: u, resourceVersion: '7'}, data: {<<: {k: old}, k: v}}";
        let typed = format!("{{apiVersion: v1, kind: ConfigMapList, items: [{untyped}]}}");
        let utf16 = format!("\u{feff}{a}\r\n---\r\n{b}");
        for bytes in [
            format!("{a}\n{b}\n").into_bytes(),
            format!("\u{feff}{a}{b}").into_bytes(),
            format!(
                "{{apiVersion: v1, kind: List, items: [{a}, {typed}]}}\n---\nkind: List\nitems:\n"
            )
            .into_bytes(),
            utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            assert_eq!(read(&bytes), Some(vec![a.clone(), b.clone()]));
        }
        for partial in [
            format!("{a}\n{{\"kind\""),
            format!("{a}\nkind: Pod"),
            format!("{MAP}...\n{b}"),
        ] {
            assert_eq!(read(partial.as_bytes()), None, "{partial}");
        }
        let bare =
            read(b"{apiVersion: v1, kind: Namespace, metadata: {name: a}, spec: {}}").unwrap();
        assert_eq!(bare[0]["metadata"]["annotations"][OWNED_ANNOTATION], "true");
    }

    #[test]
    fn a_file_that_is_open_for_writing_or_just_truncated_is_incomplete() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.yaml");
        write(dir.path(), "a.yaml", "");
        let then = fs::metadata(&path).unwrap().modified().unwrap();
        assert!(is_being_written(&stamp(dir.path()), then));
        let later = || is_being_written(&stamp(dir.path()), then + TRUNCATED_GRACE);
        let _reader = fs::File::open(&path).unwrap();
        assert!(!later());
        let _writer = fs::OpenOptions::new().append(true).open(&path).unwrap();
        assert!(later());
    }

    #[test]
    fn what_is_wrong_is_said_with_its_file_and_line() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "a.yaml", MAP);
        write(dir.path(), "b.yaml", MAP);
        let said = read(dir.path());
        assert_eq!(
            said.troubles,
            ["b.yaml: ConfigMap ns/a is in a.yaml already"]
        );
        assert_eq!((said.objects.len(), said.is_complete), (1, true));
        write(dir.path(), "b.yaml", &format!("{MAP}---\na: [\n"));
        let said = read(dir.path());
        assert!(
            said.troubles[0].starts_with("b.yaml: yaml: line"),
            "{said:?}"
        );
        assert!(!said.is_complete);
        write(dir.path(), "b.yaml", "kind: Pod\napiVersion: v1\n");
        assert_eq!(
            read(dir.path()).troubles,
            ["b.yaml: metadata.name is missing"]
        );
        // In YAML 1.1 this is no text.
        write(dir.path(), "b.yaml", &MAP.replace("ns", "n"));
        let said = read(dir.path());
        assert_eq!(
            said.troubles,
            ["b.yaml: metadata.namespace is not a string"]
        );
        write(dir.path(), "b.yaml", &MAP.replace("name: a", "name: y"));
        let said = read(dir.path());
        assert_eq!(said.troubles, ["b.yaml: metadata.name is not a string"]);
        let nowhere = read(&dir.path().join("none"));
        assert!(!nowhere.is_complete);
        assert!(stamp(&dir.path().join("none")).is_err());
    }
}

//! The EncryptionConfiguration that Trireme manages. A file counts as managed only if its text is what
//! [`install`] would write; any other is the operator's and is never replaced.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use seams::{RealRng, Rng};

use super::keyring::{Held, KeyId, Material};
use super::ring::Ring;
use super::{KeyError, names, read, write};
use crate::files;

/// The file's name in the directory of certificates.
pub const FILE: &str = crate::master::ENCRYPTION_FILE;
const SETTING: &str = "encryption-provider-config";
/// Its random nonces are long enough for any number of writes; AES-GCM's are not.
const PROVIDER: &str = "secretbox";

const HEADER: &str = "\
# Managed by `trireme secrets`. If you edit this file, Trireme stops managing it.
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
";
const IDENTITY: &str = "  - identity: {}\n";
const SECRET: &str = "        secret: ";

/// The state of a master's encryption configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(
    clippy::large_enum_variant,
    reason = "short-lived, and never stored in a collection"
)]
pub enum Found {
    /// Trireme manages it. Without keys, nothing is encrypted yet.
    Managed(Ring, Held),
    /// It is the operator's, in this file.
    Own(PathBuf),
}

/// Creates a key.
pub fn generate() -> Material {
    let mut key = [0; 32];
    RealRng.fill(&mut key);
    material(&STANDARD.encode(key))
}

/// The file of a new cluster.
pub fn initial() -> Vec<u8> {
    text(&[&generate()], true).into_bytes()
}

/// The prefix of values that are encrypted with a key; empty for plain text.
pub fn prefix(key: Option<&KeyId>) -> String {
    key.map_or_else(String::new, |id| format!("k8s:enc:{PROVIDER}:v1:{id}:"))
}

/// Examines a master's configuration. `setting` is its `encryption-provider-config`.
///
/// # Errors
/// If the file cannot be read.
pub fn find(pki: &Path, setting: Option<&Path>) -> Result<Found, KeyError> {
    let path = pki.join(FILE);
    if let Some(own) = setting.filter(|setting| !names(setting, &path)) {
        return Ok(Found::Own(own.into()));
    }
    let Some(contents) = read(&path)? else {
        return Ok(Found::Managed(Ring::default(), Held::default()));
    };
    let Some((keys, is_encrypting)) = parse(&contents) else {
        return Ok(Found::Own(path));
    };
    let mut held = Held::default();
    let ids: Vec<KeyId> = keys.into_iter().rev().map(|key| held.insert(key)).collect();
    let active = ids.last().filter(|_| is_encrypting).cloned();
    Ok(Found::Managed(Ring::of(ids, active), held))
}

/// Writes the file for a ring.
///
/// # Errors
/// If a key is not held, or the file is the operator's or cannot be written.
pub fn install(pki: &Path, ring: &Ring, held: &Held) -> Result<(), KeyError> {
    if let Found::Own(path) = find(pki, None)? {
        let message = format!("{} is not managed by Trireme", path.display());
        return Err(KeyError::Invalid(message));
    }
    let keys: Vec<&Material> = ring
        .ordered()
        .map(|id| held.get(id))
        .collect::<Result<_, _>>()?;
    let text = text(&keys, ring.active.is_some());
    write(&pki.join(FILE), text.as_bytes(), files::SECRET).map(drop)
}

/// Adds `encryption-provider-config` to a master's settings file unless it has the key. Its text is kept.
///
/// # Errors
/// If the file cannot be read, written or extended by a line.
pub fn add_setting(settings: &Path, pki: &Path) -> Result<(), KeyError> {
    use std::os::unix::fs::PermissionsExt;

    let unusable = || {
        let (settings, file) = (settings.display(), pki.join(FILE));
        KeyError::Invalid(format!("add `{SETTING}: {}` to {settings}", file.display()))
    };
    let decode = |text: &str| crate::yaml::decode::<Option<crate::yaml::Mapping>>(text.as_bytes());
    // The file may be a link, which stays one.
    let settings = settings.canonicalize().map_err(|_| unusable())?;
    let mut text = seams::read_text(&settings).map_err(|source| KeyError::File {
        action: "read",
        path: settings.clone(),
        source,
    })?;
    let mut expected = decode(&text).map_err(|_| unusable())?.unwrap_or_default();
    if expected.get(SETTING).is_some_and(|value| !value.is_null()) {
        return Ok(());
    }
    let path = pki.canonicalize().map_err(|_| unusable())?.join(FILE);
    let path = path.to_str().ok_or_else(unusable)?;
    expected.insert(SETTING.into(), path.into());
    if !text.ends_with('\n') {
        text.push('\n');
    }
    // A JSON string is YAML, whatever it holds.
    text += &format!("{SETTING}: {}\n", serde_json::json!(path));
    if decode(&text) != Ok(Some(expected)) {
        return Err(unusable());
    }
    let mode = settings
        .metadata()
        .map_err(|_| unusable())?
        .permissions()
        .mode();
    write(&settings, text.as_bytes(), mode & 0o777).map(drop)
}

/// The file `newest` with the keys of `older` added for reading; `None` unless both are managed.
pub fn merge(newest: &[u8], older: &[u8]) -> Option<Vec<u8>> {
    let (mut keys, is_encrypting) = parse(newest)?;
    for key in parse(older)?.0 {
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    Some(text(&keys.iter().collect::<Vec<_>>(), is_encrypting).into_bytes())
}

fn material(secret: &str) -> Material {
    Material::from([(PROVIDER.to_string(), secret.to_string())])
}

/// If `is_encrypting`, the first key encrypts.
fn text(keys: &[&Material], is_encrypting: bool) -> String {
    let entry = |key: &&Material| {
        let secret = key.part(PROVIDER).unwrap_or_default();
        format!("      - name: \"{}\"\n{SECRET}\"{secret}\"\n", key.id())
    };
    let keys: String = keys.iter().map(entry).collect();
    let provider = format!("  - {PROVIDER}:\n      keys:\n{keys}");
    match is_encrypting {
        true => format!("{HEADER}{provider}{IDENTITY}"),
        false => format!("{HEADER}{IDENTITY}{provider}"),
    }
}

/// The inverse of [`text`].
fn parse(contents: &[u8]) -> Option<(Vec<Material>, bool)> {
    let contents = super::as_written(&plain_text::decode(contents).ok()?);
    let secrets = contents
        .lines()
        .filter_map(|line| line.strip_prefix(SECRET));
    let keys: Vec<Material> = secrets
        .map(|secret| material(secret.trim_matches('"')))
        .collect();
    let is_encrypting = contents.ends_with(IDENTITY);
    let is_ours = text(&keys.iter().collect::<Vec<_>>(), is_encrypting) == contents;
    (is_ours && !keys.is_empty()).then_some((keys, is_encrypting))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn managed(pki: &Path) -> (Ring, Held) {
        match find(pki, Some(&pki.join(FILE))).unwrap() {
            Found::Managed(ring, held) => (ring, held),
            Found::Own(path) => panic!("{} is not managed", path.display()),
        }
    }

    /// A change of the text would turn the files of existing clusters into the operator's.
    #[test]
    fn the_first_released_file_is_managed() {
        let stored = r#"# Managed by `trireme secrets`. If you edit this file, Trireme stops managing it.
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - secretbox:
      keys:
      - name: "1d29f3a7fc9f9e0c"
        secret: "AA=="
  - identity: {}
"#;
        assert_eq!(
            parse(stored.as_bytes()),
            Some((vec![material("AA==")], true))
        );
        for resaved in [
            format!("\u{feff}{}", stored.replace('\n', "\r\n")),
            format!("{stored}\n"),
            stored.trim_end().to_owned(),
        ] {
            assert_eq!(parse(resaved.as_bytes()), parse(stored.as_bytes()));
        }
    }

    #[test]
    fn installed_keys_are_found_again_and_merged() {
        let dir = tempfile::tempdir().unwrap();
        let (empty, mut held) = managed(dir.path());
        let (first, second) = (held.insert(generate()), held.insert(generate()));
        install(dir.path(), &empty.with_key(first.clone()), &held).unwrap();
        assert_eq!(managed(dir.path()).0, Ring::of(vec![first.clone()], None));
        let older = std::fs::read(dir.path().join(FILE)).unwrap();

        let ring = Ring::of(vec![second.clone()], Some(second.clone()));
        install(dir.path(), &ring, &held).unwrap();
        assert_eq!(managed(dir.path()).0, ring);
        let newest = std::fs::read(dir.path().join(FILE)).unwrap();
        std::fs::write(dir.path().join(FILE), merge(&newest, &older).unwrap()).unwrap();
        let merged = Ring::of(vec![first, second.clone()], Some(second));
        assert_eq!(managed(dir.path()), (merged, held));
    }

    #[test]
    fn an_edited_or_foreign_file_is_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        std::fs::write(&path, initial()).unwrap();
        let (ring, held) = managed(dir.path());
        let other = Path::new("/etc/other.yaml");
        assert_eq!(
            find(dir.path(), Some(other)).unwrap(),
            Found::Own(other.into())
        );
        let edited = std::fs::read_to_string(&path).unwrap();
        let edited = edited.replace("[secrets]", "[secrets, configmaps]");
        std::fs::write(&path, &edited).unwrap();
        assert!(install(dir.path(), &ring, &held).is_err());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), edited);
    }

    #[test]
    fn the_setting_is_added_once_and_only_where_a_line_fits() {
        let dir = tempfile::tempdir().unwrap();
        let settings = dir.path().join("server.yaml");
        let added = |text: &str| {
            std::fs::write(&settings, text).unwrap();
            let is_added = add_setting(&settings, dir.path()).is_ok();
            (is_added, std::fs::read_to_string(&settings).unwrap())
        };
        let (is_added, text) = added("# mine\nname: a");
        assert!(is_added && text.starts_with("# mine\nname: a\nencryption-provider-config: \"/"));
        assert_eq!(added(&text), (true, text.clone()));
        for unfit in ["{name: a}\n", "  name: a\n", "name: a\n...\n"] {
            assert_eq!(added(unfit), (false, unfit.into()));
        }
    }
}

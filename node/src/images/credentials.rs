//! Registry credentials from image pull Secrets and the node's docker configuration, matched to
//! repositories by the kubelet's rules.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use api::image::{DEFAULT_REGISTRY, LEGACY_REGISTRY};
use api::url::Url;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use k8s_openapi::api::core::v1::Secret;
use ring::digest::{SHA256, digest};
use serde::Deserialize;

use crate::runtime::cri;

/// A login to a registry. It has no `Debug`, so that it cannot reach a log.
#[derive(Clone)]
pub(super) struct Credential {
    username: String,
    password: String,
    pub(super) owner: Owner,
}

/// Where a credential comes from, which decides who may use the images that it has pulled.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Owner {
    Node,
    /// The UID of a pull Secret.
    Secret(String),
    /// The UID of the service account whose token a provider has received.
    ServiceAccount(String),
}

impl Credential {
    pub(super) fn auth(&self) -> cri::AuthConfig {
        cri::AuthConfig {
            username: self.username.clone(),
            password: self.password.clone(),
            ..Default::default()
        }
    }

    pub(super) fn hash(&self) -> String {
        let (username, password) = (&self.username, &self.password);
        let text = format!("{}:{username}{password}", username.len());
        hex::encode(digest(&SHA256, text.as_bytes()))
    }
}

/// A docker configuration that cannot be parsed. The parser's message is left out, since it may
/// quote a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a valid docker configuration")]
pub(super) struct InvalidConfig;

#[derive(Deserialize)]
struct Entry {
    #[serde(alias = "Username")]
    username: Option<String>,
    #[serde(alias = "Password")]
    password: Option<String>,
    /// `username:password` in base64; it takes precedence.
    #[serde(alias = "Auth")]
    auth: Option<String>,
}

#[derive(Deserialize)]
struct ConfigJson {
    #[serde(alias = "Auths")]
    auths: Option<BTreeMap<String, Entry>>,
}

#[derive(Clone, Copy)]
enum Format {
    ConfigJson,
    Dockercfg,
}

/// Credentials by location: `HOST[:PORT][/PATH]`, where each label of the host may be a glob.
#[derive(Default)]
pub(super) struct Keyring(BTreeMap<String, Vec<Credential>>);

impl Keyring {
    /// Adds the credentials of a Secret. Secrets of other types have none.
    pub(super) fn add_secret(&mut self, secret: &Secret) -> Result<(), InvalidConfig> {
        let (key, format) = match secret.type_.as_deref() {
            Some("kubernetes.io/dockerconfigjson") => (".dockerconfigjson", Format::ConfigJson),
            Some("kubernetes.io/dockercfg") => (".dockercfg", Format::Dockercfg),
            _ => return Ok(()),
        };
        let data = secret.data.as_ref().and_then(|data| data.get(key));
        let uid = secret.metadata.uid.clone().unwrap_or_default();
        self.add(&data.ok_or(InvalidConfig)?.0, format, &Owner::Secret(uid))
    }

    /// Reads the first of the files that exists.
    pub(super) fn read(paths: &[PathBuf]) -> io::Result<Self> {
        let mut keyring = Self::default();
        for path in paths {
            let located = |error: &dyn std::error::Error| {
                io::Error::other(format!("{}: {error}", path.display()))
            };
            let text = match seams::read_text(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                text => text.map_err(|error| located(&error))?,
            };
            let format = match path.ends_with(".dockercfg") {
                true => Format::Dockercfg,
                false => Format::ConfigJson,
            };
            let added = keyring.add(text.as_bytes(), format, &Owner::Node);
            added.map_err(|error| located(&error))?;
            break;
        }
        Ok(keyring)
    }

    fn add(&mut self, bytes: &[u8], format: Format, owner: &Owner) -> Result<(), InvalidConfig> {
        let entries = match format {
            Format::ConfigJson => serde_json::from_slice(bytes).map(|json: ConfigJson| json.auths),
            Format::Dockercfg => serde_json::from_slice(bytes),
        };
        for (url, entry) in entries.map_err(|_| InvalidConfig)?.unwrap_or_default() {
            let (username, password) = match entry.auth.filter(|auth| !auth.is_empty()) {
                Some(auth) => decode_auth(&auth).ok_or(InvalidConfig)?,
                None => (
                    entry.username.unwrap_or_default(),
                    entry.password.unwrap_or_default(),
                ),
            };
            self.insert(&url, username, password, owner.clone());
        }
        Ok(())
    }

    /// As in the kubelet, an invalid URL matches nothing.
    pub(super) fn insert(&mut self, url: &str, username: String, password: String, owner: Owner) {
        let Some(location) = location(url) else {
            return;
        };
        self.0.entry(location).or_default().push(Credential {
            username,
            password,
            owner,
        });
    }

    /// The credentials to try for a normalized repository, the most specific first.
    pub(super) fn lookup(&self, repository: &str) -> Vec<Credential> {
        let entries = self.0.iter().rev();
        let matching = entries.filter(|(location, _)| covers(location, repository));
        let found: Vec<_> = matching.flat_map(|(_, list)| list).cloned().collect();
        if found.is_empty() && split_location(repository).0 == DEFAULT_REGISTRY {
            return self.0.get(LEGACY_REGISTRY).cloned().unwrap_or_default();
        }
        found
    }
}

/// The places where the kubelet looks for the node's credentials, in order.
pub(super) fn node_config_paths(root_dir: &Path) -> Vec<PathBuf> {
    let homes = [std::env::home_dir(), Some(PathBuf::from("/"))];
    let in_homes = |name: &'static str| homes.iter().flatten().map(move |home| home.join(name));
    let mut paths = vec![root_dir.join("config.json")];
    paths.extend(in_homes(".docker/config.json"));
    paths.push(root_dir.join(".dockercfg"));
    paths.extend(in_homes(".dockercfg"));
    paths
}

fn decode_auth(auth: &str) -> Option<(String, String)> {
    let unpadded = auth.replace(['\r', '\n', '='], "");
    let text = String::from_utf8(STANDARD_NO_PAD.decode(unpadded).ok()?).ok()?;
    let (username, password) = text.split_once(':')?;
    Some((username.into(), password.into()))
}

/// A configured URL without its scheme and the registry API's version prefix.
fn location(url: &str) -> Option<String> {
    let has_scheme = url.starts_with("https://") || url.starts_with("http://");
    let scheme = if has_scheme { "" } else { "https://" };
    let Url { host, path, .. } = Url::parse(&format!("{scheme}{url}")).ok()?;
    let versioned = path.strip_prefix("/v1/").or(path.strip_prefix("/v2/"));
    match versioned.or(path.strip_prefix('/')).unwrap_or_default() {
        "" => Some(host),
        path => Some(format!("{host}/{path}")),
    }
}

/// Host, port and path.
pub(super) fn split_location(location: &str) -> (&str, &str, &str) {
    let (authority, path) = location.split_once('/').unwrap_or((location, ""));
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port, path),
        _ => (authority, "", path),
    }
}

pub(super) fn covers(location: &str, repository: &str) -> bool {
    let (pattern, wanted_port, prefix) = split_location(location);
    let (host, port, path) = split_location(repository);
    port == wanted_port && path.starts_with(prefix) && matches_host(pattern, host)
}

fn matches_host(pattern: &str, host: &str) -> bool {
    let (globs, labels) = (pattern.split('.'), host.split('.'));
    globs.clone().count() == labels.clone().count()
        && globs
            .zip(labels)
            .all(|(glob, label)| matches_glob(glob, label))
}

/// `*` matches any text.
fn matches_glob(glob: &str, text: &str) -> bool {
    let Some((prefix, glob)) = glob.split_once('*') else {
        return glob == text;
    };
    let (middle, suffix) = glob.rsplit_once('*').unwrap_or(("", glob));
    let between = text
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    let mut literals = middle.split('*');
    between
        .and_then(|between| {
            literals.try_fold(between, |rest, literal| Some(rest.split_once(literal)?.1))
        })
        .is_some()
}

#[cfg(test)]
pub(super) mod tests {
    use k8s_openapi::ByteString;
    use serde_json::{Value, json};

    use super::*;

    /// A Secret with one login for a location.
    pub(in crate::images) fn pull_secret(uid: &str, location: &str, username: &str) -> Secret {
        let config = json!({ "auths": { location: { "username": username, "password": "p" } } });
        secret(uid, "dockerconfigjson", &config)
    }

    fn secret(uid: &str, kind: &str, config: &Value) -> Secret {
        let mut secret = Secret {
            type_: Some(format!("kubernetes.io/{kind}")),
            data: Some([(format!(".{kind}"), ByteString(config.to_string().into()))].into()),
            ..Default::default()
        };
        secret.metadata.uid = Some(uid.into());
        secret
    }

    fn usernames(keyring: &Keyring, repository: &str) -> Vec<String> {
        let found = keyring.lookup(repository).into_iter();
        found.map(|credential| credential.username).collect()
    }

    #[test]
    fn locations_match_by_host_glob_port_and_path_prefix() {
        for (location, repository, is_match) in [
            ("a.example", "a.example/x", true),
            ("https://a.example/v2/", "a.example/x", true),
            ("http://a.example/v1/team", "a.example/team/x", true),
            ("a.example/team", "a.example/other/x", false),
            ("https://user@a.example/?b", "a.example/x", true),
            ("oci://a.example", "a.example/x", false),
            ("a.example", "a.example:5000/x", false),
            ("a.example:5000", "a.example:5000/x", true),
            ("a.example", "a.example.org/x", false),
            ("*.example", "a.example/x", true),
            ("*.example", "a.b.example/x", false),
            ("eu-*.example", "eu-1.example/x", true),
            ("eu-*.example", "us-1.example/x", false),
            ("*b*d.example", "abcd.example/x", true),
            ("*c*b*.example", "abcd.example/x", false),
            ("[::1]:5000", "[::1]:5000/x", true),
            ("https://index.docker.io/v1/", "docker.io/library/x", true),
            ("https://index.docker.io/v1/", "a.example/x", false),
        ] {
            let mut keyring = Keyring::default();
            keyring
                .add_secret(&pull_secret("1", location, "u"))
                .unwrap();
            let found = usernames(&keyring, repository);
            assert_eq!(!found.is_empty(), is_match, "{location} for {repository}");
        }
    }

    #[test]
    fn the_most_specific_location_comes_first() {
        let mut keyring = Keyring::default();
        for (location, user) in [
            ("a.example", "host"),
            ("*.example", "glob"),
            ("a.example/t", "path"),
        ] {
            keyring
                .add_secret(&pull_secret("1", location, user))
                .unwrap();
        }
        assert_eq!(
            usernames(&keyring, "a.example/t/x"),
            ["path", "host", "glob"]
        );
    }

    #[test]
    fn the_auth_field_takes_precedence_with_or_without_padding() {
        for auth in ["dXNlcjpwOnE=", "dXNlcjpwOnE"] {
            let config = json!({ "a.example": { "username": "other", "auth": auth } });
            let mut keyring = Keyring::default();
            keyring
                .add_secret(&secret("1", "dockercfg", &config))
                .unwrap();
            let auth = keyring.lookup("a.example/x")[0].auth();
            assert_eq!((&*auth.username, &*auth.password), ("user", "p:q"));
        }
        let broken = secret("1", "dockercfg", &json!({ "a.example": { "auth": "!" } }));
        assert_eq!(Keyring::default().add_secret(&broken), Err(InvalidConfig));
    }

    #[test]
    fn the_first_existing_file_of_the_node_is_used() {
        let directory = tempfile::tempdir().unwrap();
        let paths = ["config.json", ".dockercfg"].map(|name| directory.path().join(name));
        std::fs::write(&paths[1], r#"{"a.example": {"username": "old"}}"#).unwrap();
        assert_eq!(
            usernames(&Keyring::read(&paths).unwrap(), "a.example/x"),
            ["old"]
        );
        std::fs::write(
            &paths[0],
            r#"{"auths": {"a.example": {"username": "new"}}}"#,
        )
        .unwrap();
        assert_eq!(
            usernames(&Keyring::read(&paths).unwrap(), "a.example/x"),
            ["new"]
        );
        std::fs::write(&paths[0], "{").unwrap();
        assert!(Keyring::read(&paths).is_err());
    }
}

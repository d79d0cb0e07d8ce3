//! The file that says what is encrypted, and how: upstream's EncryptionConfiguration, decoded strictly.

#[cfg(test)]
mod tests;
mod validation;

use std::time::Duration;

use api::config::{self, Base64};
use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde::de::value::{Error, StrDeserializer};

use super::ciphers::Cipher;

const KIND: &str = "EncryptionConfiguration";
const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "v1"];
/// How long a plugin may take to answer by default.
const KMS_TIMEOUT: Duration = Duration::from_secs(3);

/// Some resources and how they are encrypted.
pub(super) struct Rule {
    pub(super) resources: Vec<Pattern>,
    /// The first writes, all read.
    pub(super) providers: Vec<Provider>,
}

/// `secrets`, `deployments.apps`, `*.apps`, `*.` or `*.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pattern {
    resource: String,
    group: String,
}

pub(super) enum Provider {
    Identity,
    /// What values start with, and the cipher of the rest.
    Local(String, Cipher),
    Kms(Kms),
}

/// A key management plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Kms {
    pub(super) name: String,
    /// The path of its socket; that of an abstract socket starts with NUL.
    pub(super) socket: String,
    pub(super) timeout: Duration,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    resources: Vec<FileRule>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileRule {
    resources: Vec<String>,
    providers: Vec<FileProvider>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileProvider {
    aesgcm: Option<FileKeys>,
    aescbc: Option<FileKeys>,
    secretbox: Option<FileKeys>,
    identity: Option<Empty>,
    kms: Option<FileKms>,
}

#[derive(Deserialize)]
struct Empty {}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileKeys {
    keys: Vec<FileKey>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileKey {
    name: String,
    secret: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct FileKms {
    api_version: String,
    name: String,
    cachesize: Option<i32>,
    endpoint: String,
    timeout: Option<config::Duration>,
}

/// Reads a configuration, in YAML or JSON.
///
/// # Errors
///
/// If upstream would reject it, or it needs KMS v1 or AES-192-GCM. Messages hold no key.
pub(super) fn parse(text: &[u8]) -> Result<Vec<Rule>, String> {
    let file: File = config::decode(text, KIND, &VERSIONS).map_err(|error| error.to_string())?;
    config::validated(&validation::validate(&file)).map_err(|error| error.to_string())?;
    let mut rules: Vec<Rule> = Vec::new();
    for rule in &file.resources {
        let resources: Vec<Pattern> = rule.resources.iter().map(|one| Pattern::new(one)).collect();
        let earlier = rules.iter().flat_map(|rule| &rule.resources);
        for wildcard in earlier.filter(|one| one.resource == "*") {
            let mut masked = resources.iter();
            if let Some(one) = masked.find(|one| wildcard.matches(&one.group, &one.resource)) {
                let (one, wildcard) = (one.text(), wildcard.text());
                return Err(format!(
                    "resource {one:?} is masked by earlier rule {wildcard:?}"
                ));
            }
        }
        let mut providers = Vec::new();
        for provider in &rule.providers {
            providers.extend(provider.build()?);
        }
        rules.push(Rule {
            resources,
            providers,
        });
    }
    Ok(rules)
}

impl Pattern {
    fn new(text: &str) -> Self {
        let (resource, group) = text.split_once('.').unwrap_or((text, ""));
        Self {
            resource: resource.to_string(),
            group: group.to_string(),
        }
    }

    pub(super) fn matches(&self, group: &str, resource: &str) -> bool {
        (self.group == "*" || self.group == group)
            && (self.resource == "*" || self.resource == resource)
    }

    fn text(&self) -> String {
        match (&*self.resource, &*self.group) {
            (resource, "") if resource != "*" => resource.to_string(),
            (resource, group) => format!("{resource}.{group}"),
        }
    }
}

type MakeCipher = fn(&[u8]) -> Result<Cipher, String>;

impl FileProvider {
    /// The local providers that are set: their names, keys and ciphers.
    fn local(&self) -> impl Iterator<Item = (&'static str, &FileKeys, MakeCipher)> {
        let all: [(_, _, MakeCipher); 3] = [
            ("aesgcm", &self.aesgcm, Cipher::aes_gcm),
            ("aescbc", &self.aescbc, Cipher::aes_cbc),
            ("secretbox", &self.secretbox, Cipher::secretbox),
        ];
        all.into_iter()
            .filter_map(|(name, keys, make)| Some((name, keys.as_ref()?, make)))
    }

    /// One provider for each key.
    fn build(&self) -> Result<Vec<Provider>, String> {
        let mut providers = Vec::new();
        providers.extend(self.identity.as_ref().map(|_| Provider::Identity));
        if let Some(kms) = &self.kms {
            providers.push(Provider::Kms(kms.build()?));
        }
        for (provider, keys, make) in self.local() {
            for key in &keys.keys {
                let name = &key.name;
                let cipher = make(&key.bytes().unwrap_or_default());
                let cipher = cipher.map_err(|why| format!("{provider} key {name:?}: {why}"))?;
                providers.push(Provider::Local(
                    format!("k8s:enc:{provider}:v1:{name}:"),
                    cipher,
                ));
            }
        }
        Ok(providers)
    }
}

impl FileKey {
    /// The key; none if it is not base64.
    fn bytes(&self) -> Option<Vec<u8>> {
        let text: StrDeserializer<'_, Error> = self.secret.as_str().into_deserializer();
        Base64::deserialize(text).ok().map(|bytes| bytes.0)
    }
}

impl FileKms {
    /// Upstream defaults to v1.
    fn is_v1(&self) -> bool {
        matches!(&*self.api_version, "" | "v1")
    }

    fn build(&self) -> Result<Kms, String> {
        let name = &self.name;
        if self.is_v1() {
            return Err(format!(
                "KMS provider {name:?}: KMSv1 is not supported; set apiVersion: v2"
            ));
        }
        let url = self.endpoint.strip_prefix("unix:").unwrap_or_default();
        // As in a URL, what stands between `//` and the next slash is a host, which upstream ignores.
        let path = match url.strip_prefix("//") {
            Some(rest) => rest.find('/').map_or("", |at| &rest[at..]),
            None => url,
        };
        let socket = match path.strip_prefix("/@") {
            Some(name) => format!("\0{name}"),
            None if path.starts_with('/') => path.to_string(),
            None => {
                return Err(format!(
                    "KMS provider {name:?}: the endpoint is not unix:///PATH"
                ));
            }
        };
        Ok(Kms {
            name: name.clone(),
            socket,
            timeout: self.timeout.map_or(KMS_TIMEOUT, config::Duration::to_std),
        })
    }
}

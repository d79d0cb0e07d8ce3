//! Finds the values of a snapshot whose encryption key a configuration lacks. Keys are compared by provider and name.

use std::collections::BTreeSet;

use api::codec::yaml::Scalars;
use raft_store::backup::{Auth, Header, Lease, Result, Source};
use raft_store::pb::mvccpb::KeyValue;
use serde_json::Value;

use crate::yaml;

const ENCRYPTED: &str = "k8s:enc:";
/// Bound the report, whatever the values hold.
const MISSING_MAX: usize = 8;
const PREFIX_BYTES_MAX: usize = 256;

/// A source that records the missing keys of the values read through it.
pub struct KeyCheck<'a> {
    source: &'a mut dyn Source,
    /// The prefixes of the values that the configuration decrypts.
    known: Vec<String>,
    missing: BTreeSet<String>,
}

impl<'a> KeyCheck<'a> {
    /// Checks against the contents of an EncryptionConfiguration file. An invalid one has no keys.
    pub fn new(source: &'a mut dyn Source, configuration: Option<&[u8]>) -> KeyCheck<'a> {
        let parsed = configuration.and_then(|file| yaml::value(file, Scalars::Core).ok());
        KeyCheck {
            source,
            known: parsed.as_ref().map(prefixes).unwrap_or_default(),
            missing: BTreeSet::new(),
        }
    }

    /// Reads the rest of the source, and returns the missing keys, such as `aescbc key "key1"`.
    ///
    /// # Errors
    /// If the source cannot be read.
    pub fn missing(mut self) -> Result<Vec<String>> {
        while self.next_lease()?.is_some() {}
        while self.next_key()?.is_some() {}
        Ok(self.missing.into_iter().collect())
    }
}

impl Source for KeyCheck<'_> {
    fn header(&self) -> Header {
        self.source.header()
    }

    fn auth(&self) -> Option<Auth> {
        self.source.auth()
    }

    fn next_lease(&mut self) -> Result<Option<Lease>> {
        self.source.next_lease()
    }

    fn next_key(&mut self) -> Result<Option<KeyValue>> {
        let entry = self.source.next_key()?;
        if let Some(entry) = entry.as_ref().filter(|_| self.missing.len() < MISSING_MAX) {
            self.missing.extend(missing_key(&entry.value, &self.known));
        }
        Ok(entry)
    }
}

fn missing_key(value: &[u8], known: &[String]) -> Option<String> {
    let rest = value.strip_prefix(ENCRYPTED.as_bytes())?;
    if known
        .iter()
        .any(|prefix| rest.starts_with(prefix.as_bytes()))
    {
        return None;
    }
    let prefix = String::from_utf8_lossy(&rest[..rest.len().min(PREFIX_BYTES_MAX)]);
    let mut fields = prefix.split(':');
    let (provider, version, name) = (fields.next(), fields.next(), fields.next());
    let name = name.unwrap_or_default();
    Some(match (provider.unwrap_or_default(), version) {
        ("kms", Some("v1")) => format!("KMS v1 plugin {name:?} (only v2 is supported)"),
        ("kms", _) => format!("KMS plugin {name:?}"),
        (provider, _) => format!("{} key {name:?}", provider.escape_debug()),
    })
}

fn prefixes(configuration: &Value) -> Vec<String> {
    let rules = items(&configuration["resources"]);
    let mut prefixes = Vec::new();
    for provider in rules.flat_map(|rule| items(&rule["providers"])) {
        prefixes.extend(name(&provider["kms"]).map(|name| format!("kms:v2:{name}:")));
        for cipher in ["aescbc", "aesgcm", "secretbox"] {
            let names = items(&provider[cipher]["keys"]).filter_map(name);
            prefixes.extend(names.map(|name| format!("{cipher}:v1:{name}:")));
        }
    }
    prefixes
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn name(entry: &Value) -> Option<&str> {
    entry["name"].as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_matched_by_provider_and_name() {
        let file = b"
resources:
- resources: [secrets]
  providers:
  - aescbc: {keys: [{name: new, secret: x}, {name: old, secret: y}]}
  - kms: {name: vault}
  - identity: {}
";
        let known = prefixes(&yaml::value(file, Scalars::Core).unwrap());
        let missing = |value: &str| missing_key(value.as_bytes(), &known).unwrap_or_default();
        assert_eq!(missing("k8s\0plain"), "");
        assert_eq!(missing("k8s:enc:aescbc:v1:old:data"), "");
        assert_eq!(missing("k8s:enc:kms:v2:vault:data"), "");
        assert_eq!(missing("k8s:enc:aesgcm:v1:old:data"), r#"aesgcm key "old""#);
        assert_eq!(missing("k8s:enc:aescbc:v1:olden:"), r#"aescbc key "olden""#);
        assert!(missing("k8s:enc:kms:v1:vault:data").contains("only v2"));
    }
}

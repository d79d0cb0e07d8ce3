//! Trireme's own YAML files, read by the project's one parser (`api::codec::yaml`). serde_yaml_ng only holds and
//! writes values. It quotes by YAML 1.2, so `no` and `0755` are strings wherever a string fits; where it does not,
//! they mean what they mean in Kubernetes.

use api::codec::yaml::{Scalars, parse_file};
use serde::de::DeserializeOwned;
use serde_yaml_ng::Value;

/// A file's one document.
pub(crate) fn value(bytes: &[u8], scalars: Scalars) -> Result<Value, String> {
    let doc = parse_file(bytes, scalars).map_err(|error| error.to_string())?;
    api::config::from_node(doc.root()).map_err(|error| error.to_string())
}

/// Decodes a file.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let decode = |scalars| {
        serde_yaml_ng::from_value(value(bytes, scalars)?).map_err(|error| error.to_string())
    };
    decode(Scalars::Core).or_else(|error: String| decode(Scalars::Kubernetes).map_err(|_| error))
}

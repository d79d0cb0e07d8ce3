//! Trireme's own YAML files, read and written by the project's one codec (`api::codec::yaml`). Earlier releases quote
//! by YAML 1.2, so `no` and `0755` are strings wherever a string fits; where it does not, they mean what they mean in
//! Kubernetes.

use api::codec::json;
use api::codec::yaml::{Scalars, parse_file, write};
use serde::de::DeserializeOwned;
use serde::ser::{Error, Serialize};
use serde_json::{Value, from_value};

/// A mapping, sorted by key.
pub type Mapping = serde_json::Map<String, Value>;

/// A file's one document.
pub(crate) fn value(bytes: &[u8], scalars: Scalars) -> Result<Value, String> {
    let doc = parse_file(bytes, scalars).map_err(|error| error.to_string())?;
    api::config::from_node(doc.root()).map_err(|error| error.to_string())
}

/// Decodes a file. An empty one is null, so a caller that allows it asks for an `Option`. A top-level key without a
/// value is absent.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let decode = |scalars| {
        let decoded = match value(bytes, scalars)? {
            Value::Object(mut fields) => {
                fields.retain(|_, value| !value.is_null());
                from_value(fields.into())
            }
            other => from_value(other),
        };
        decoded.map_err(|error| error.to_string())
    };
    decode(Scalars::Core).or_else(|error: String| decode(Scalars::Kubernetes).map_err(|_| error))
}

/// A file as kubectl writes it: keys are sorted, and strings such as `no` are quoted.
pub fn encode(value: &impl Serialize) -> serde_json::Result<String> {
    let doc = json::parse(serde_json::to_vec(value)?).map_err(serde_json::Error::custom)?;
    Ok(write(doc.root()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn written_strings_stay_strings_in_both_versions_of_yaml() {
        let long = "a b #c ".repeat(30);
        let texts = [
            "no", "0755", "0o7", "1e3", "1.10", "1_0", "~", "", "::1", " a\nb", &long,
        ];
        let file = encode(&texts).unwrap();
        for scalars in [Scalars::Core, Scalars::Kubernetes] {
            assert_eq!(value(file.as_bytes(), scalars).unwrap(), json!(texts));
        }
    }

    #[test]
    fn an_empty_file_or_key_is_absent() {
        assert_eq!(decode::<Option<Vec<String>>>(b"# none"), Ok(None));
        assert_eq!(decode::<Option<Mapping>>(b""), Ok(None));
        assert!(decode::<Mapping>(b"").is_err());
        assert!(decode::<Mapping>(b"regions:").unwrap().is_empty());
    }
}

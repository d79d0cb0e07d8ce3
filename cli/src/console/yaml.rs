//! Reads and writes YAML for the page. JavaScript's libraries differ from kubectl in syntax, scalars and layout; the
//! API server's codec follows it.

use anyhow::{Error, Result, ensure};
use api::codec::yaml::{self, Scalars};
use serde::Deserialize;
use serde_json::{Value, json};

/// What the page wants of a text.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Conversion {
    /// The objects that `kubectl create -f` finds, each as `{"json", "yaml"}`. Both are strings, because JavaScript
    /// would round large integers.
    ReadManifest,
    /// The one object of an edit. A duplicate key is an error, since it may hide the change.
    ReadObject,
    /// JSON as `kubectl get -o yaml` prints it.
    Write,
}

impl Conversion {
    pub(super) fn apply(self, text: &[u8]) -> Result<Value> {
        match self {
            Self::ReadManifest => read_manifest(text),
            Self::ReadObject => read_object(text),
            Self::Write => write(text).map(Value::from),
        }
    }
}

fn read_manifest(text: &[u8]) -> Result<Value> {
    let objects = controllers::manifests::parse(text).map_err(Error::msg)?;
    ensure!(!objects.is_empty(), "The manifest has no objects.");
    let mut entries = Vec::new();
    for (index, object) in objects.iter().enumerate() {
        ensure!(
            has_type(object),
            "Object {} needs an apiVersion and a kind.",
            index + 1
        );
        let text = object.to_string();
        entries.push(json!({"yaml": write(text.as_bytes())?, "json": text}));
    }
    Ok(entries.into())
}

fn read_object(text: &[u8]) -> Result<Value> {
    // kubectl completes the last line too, which shows in a block scalar at the end.
    let mut text = text.to_vec();
    if !text.ends_with(b"\n") {
        text.push(b'\n');
    }
    let doc = yaml::parse_file(&text, Scalars::Kubernetes)?;
    let object: Value = serde_json::from_str(&doc.to_string())?;
    ensure!(
        has_type(&object),
        "The text must be an object with an apiVersion and a kind."
    );
    Ok(object)
}

fn has_type(object: &Value) -> bool {
    object["apiVersion"].is_string() && object["kind"].is_string()
}

fn write(json: &[u8]) -> Result<String> {
    let doc = api::codec::json::parse(json.to_vec())?;
    Ok(yaml::write(doc.root()))
}

#[cfg(test)]
mod tests {
    use super::Conversion::{ReadManifest, ReadObject, Write};

    #[test]
    fn a_manifest_keeps_strings_and_large_integers() {
        let text = "{apiVersion: v1, kind: XList, items: [{x: [., e2, ._9, 0644, yes, 9007199254740993]}]}";
        let entries = ReadManifest.apply(text.as_bytes()).unwrap();
        let json = entries[0]["json"].as_str().unwrap();
        assert!(
            json.contains(r#"[".","e2","._9",420,true,9007199254740993]"#),
            "{json}"
        );
        let yaml = entries[0]["yaml"].as_str().unwrap();
        assert!(yaml.starts_with("apiVersion: v1\nkind: X\n"), "{yaml}");
    }

    #[test]
    fn the_output_of_kubectl_is_written_back_unchanged() {
        let text = format!(
            "a19: 10.0.0.1:80\na20: \"12:30\"\na100: \"\\t\u{a0}\"\napiVersion: v1\nkind: X\n? {}\n: - 1\nz: |\n  last\n",
            "x".repeat(2000)
        );
        let object = ReadObject.apply(text.trim_end().as_bytes()).unwrap();
        assert_eq!(Write.apply(object.to_string().as_bytes()).unwrap(), text);
    }

    #[test]
    fn errors_name_their_cause() {
        for (conversion, text, cause) in [
            (ReadManifest, "# nothing", "no objects"),
            (
                ReadManifest,
                "{apiVersion: v1, kind: X}\n---\n- 1",
                "Object 2 needs",
            ),
            (ReadManifest, "a: .inf", "line 1"),
            (ReadObject, "a: 1\na: 2", "line 2"),
            (ReadObject, "a: 1\n---\na: 2", "more than one"),
            (ReadObject, "", "must be an object"),
        ] {
            let error = conversion.apply(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}

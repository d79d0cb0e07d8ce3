//! Paths inside configuration files, such as a webhook's kubeconfig and the certificates that it names.

use std::collections::BTreeMap;

use api::codec::yaml::Scalars;
use serde_json::Value;

use crate::yaml;

/// The fields that hold a path, in kubeconfigs and in the configurations of admission, authorization and the
/// scheduler's extenders.
const PATH_FIELDS: [&str; 8] = [
    "certificate-authority",
    "client-certificate",
    "client-key",
    "tokenFile",
    "kubeConfigFile",
    "caFile",
    "certFile",
    "keyFile",
];

/// The paths in a file. One that is not YAML, such as a certificate or a list of tokens, has none.
pub(super) fn find(contents: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    if let Ok(mut document) = yaml::value(contents, Scalars::Kubernetes) {
        visit(&mut document, &mut |path| found.push(path.clone()));
    }
    found
}

/// The file with each path in `moved` replaced. Without any it is unchanged, comments included.
pub(super) fn replace(
    contents: &[u8],
    moved: &BTreeMap<String, String>,
) -> Result<Vec<u8>, String> {
    if moved.is_empty() {
        return Ok(contents.to_vec());
    }
    let mut document = yaml::value(contents, Scalars::Kubernetes)?;
    visit(&mut document, &mut |path| {
        if let Some(new) = moved.get(path) {
            path.clone_from(new);
        }
    });
    // As JSON, strings such as `no` stay strings for every YAML parser.
    serde_json::to_vec_pretty(&document).map_err(|error| error.to_string())
}

fn visit(value: &mut Value, on_path: &mut dyn FnMut(&mut String)) {
    // Elsewhere `path` is that of a URL.
    let is_admission = value["kind"] == "AdmissionConfiguration";
    if let Some(Value::Array(plugins)) = value.get_mut("plugins").filter(|_| is_admission) {
        for plugin in plugins {
            match plugin.get_mut("path") {
                Some(Value::String(path)) if !path.is_empty() => on_path(path),
                _ => {}
            }
        }
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, on_path)),
        Value::Object(fields) => {
            for (key, field) in fields {
                let is_path = PATH_FIELDS.contains(&key.as_str());
                match field {
                    Value::String(path) if is_path && !path.is_empty() => on_path(path),
                    field => visit(field, on_path),
                }
            }
        }
        _ => {}
    }
}

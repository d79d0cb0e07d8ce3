//! Validation of an EncryptionConfiguration, with upstream's rules and messages.

use std::collections::HashSet;

use api::field::FieldError;

use super::{File, FileKey, FileKms, FileProvider, Pattern};

/// Shown in place of anything that may hold a key.
const REDACTED: &str = "REDACTED";

pub(super) fn validate(file: &File) -> Vec<FieldError> {
    let mut errors = Vec::new();
    at_least_one(&mut errors, "resources", file.resources.len());
    let mut plugins = HashSet::new();
    for (at, rule) in file.resources.iter().enumerate() {
        let path = format!("resources[{at}].resources");
        at_least_one(&mut errors, &path, rule.resources.len());
        overlaps(&mut errors, &path, &rule.resources);
        for (at, name) in rule.resources.iter().enumerate() {
            let invalid = |why| FieldError::invalid(format!("{path}[{at}]"), name.as_str(), why);
            errors.extend(resource_complaint(name).map(invalid));
        }
        let path = format!("resources[{at}].providers");
        at_least_one(&mut errors, &path, rule.providers.len());
        for (at, one) in rule.providers.iter().enumerate() {
            provider(&mut errors, &format!("{path}[{at}]"), one, &mut plugins);
        }
    }
    errors
}

fn at_least_one(errors: &mut Vec<FieldError>, path: &str, count: usize) {
    if count == 0 {
        errors.push(FieldError::required(
            path,
            format!("at least one {path} is required"),
        ));
    }
}

fn overlaps(errors: &mut Vec<FieldError>, path: &str, names: &[String]) {
    let patterns: Vec<Pattern> = names.iter().map(|name| Pattern::new(name)).collect();
    let (mut has_duplicate, mut has_overlap) = (false, false);
    for (at, one) in patterns.iter().enumerate() {
        for other in &patterns[..at] {
            let covers = |one: &Pattern, other: &Pattern| {
                one.resource == "*" && one.matches(&other.group, &other.resource)
            };
            has_duplicate |= one == other;
            has_overlap |= covers(one, other) || covers(other, one);
        }
    }
    let duplicate = "the same resource cannot be specified multiple times";
    let overlap = "using overlapping resources such as 'secrets' and '*.' in the same resource list is not \
                   allowed as they will be masked";
    for (is_wrong, why) in [(has_duplicate, duplicate), (has_overlap, overlap)] {
        if is_wrong {
            errors.push(FieldError {
                value: serde_json::to_string(names).ok(),
                ..FieldError::invalid(path, "", why)
            });
        }
    }
}

fn resource_complaint(name: &str) -> Option<&'static str> {
    let Pattern { resource, group } = Pattern::new(name);
    Some(match (name, &*group) {
        _ if name.to_lowercase() != name => "resource name should not contain capital letters",
        ("*", _) => {
            "use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources"
        }
        ("apiserveripinfo" | "serviceipallocations" | "servicenodeportallocations", _) => {
            "resources which do not have REST API/s cannot be encrypted"
        }
        (_, "events.k8s.io") => {
            "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use 'events' instead \
             in the config file"
        }
        (_, "extensions") => {
            "'extensions' group has been removed and cannot be used for encryption"
        }
        (_, "*") if resource != "*" => {
            "encrypting the same resource across groups is not supported"
        }
        _ => return None,
    })
}

fn provider<'f>(
    errors: &mut Vec<FieldError>,
    path: &str,
    provider: &'f FileProvider,
    plugins: &mut HashSet<&'f str>,
) {
    let others = usize::from(provider.identity.is_some()) + usize::from(provider.kms.is_some());
    let complaint = match provider.local().count() + others {
        0 => Some(
            "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, Secretbox, Identity",
        ),
        1 => None,
        _ => Some(
            "more than one provider specified in a single element, should split into different list elements",
        ),
    };
    errors.extend(complaint.map(|why| FieldError::invalid(path, REDACTED, why)));
    if let Some(plugin) = &provider.kms {
        kms(errors, &format!("{path}.kms"), plugin, plugins);
    }
    for (name, keys, _) in provider.local() {
        let path = format!("{path}.{name}.keys");
        if keys.keys.is_empty() {
            errors.push(FieldError::required(&path, "at least one keys is required"));
        }
        let sizes: &[usize] = if name == "secretbox" {
            &[32]
        } else {
            &[16, 24, 32]
        };
        for (at, one) in keys.keys.iter().enumerate() {
            key(errors, &format!("{path}[{at}]"), one, sizes);
        }
    }
}

fn key(errors: &mut Vec<FieldError>, path: &str, key: &FileKey, sizes: &[usize]) {
    for (field, value) in [("name", &key.name), ("secret", &key.secret)] {
        if value.is_empty() {
            let why = format!("{field} is a mandatory field for a key");
            errors.push(FieldError::required(format!("{path}.{field}"), why));
        }
    }
    let why = match key.bytes().map(|bytes| bytes.len()) {
        _ if key.secret.is_empty() => return,
        None => "secrets must be base64 encoded".to_string(),
        Some(size) if sizes.contains(&size) => return,
        Some(size) => {
            let sizes = format!("{sizes:?}").replace(',', "");
            format!("secret is not of the expected length, got {size}, expected one of {sizes}")
        }
    };
    errors.push(FieldError::invalid(format!("{path}.secret"), REDACTED, why));
}

fn kms<'f>(
    errors: &mut Vec<FieldError>,
    path: &str,
    kms: &'f FileKms,
    names: &mut HashSet<&'f str>,
) {
    let (name, endpoint, version) = (&*kms.name, &*kms.endpoint, &*kms.api_version);
    if name.is_empty() {
        let why = "name is a mandatory field for a provider";
        errors.push(FieldError::required(format!("{path}.name"), why));
    }
    let mut invalid = |field: &str, value: &str, why: String| {
        errors.push(FieldError::invalid(format!("{path}.{field}"), value, why));
    };
    if name.contains(':') {
        invalid(
            "name",
            name,
            format!("invalid KMS provider name {name}, must not contain ':'"),
        );
    }
    if !names.insert(name) {
        invalid(
            "name",
            name,
            format!("duplicate KMS provider name {name}, names must be unique"),
        );
    }
    if let Some(timeout) = kms.timeout.filter(|timeout| timeout.0 <= 0) {
        let shown = api::values::duration::format(timeout.0);
        invalid(
            "timeout",
            &shown,
            "timeout should be a positive value".to_string(),
        );
    }
    let scheme = endpoint.split_once(':').map_or("", |(scheme, _)| scheme);
    if endpoint.is_empty() {
        invalid(
            "endpoint",
            "",
            "endpoint is a mandatory field for a kms".to_string(),
        );
    } else if scheme != "unix" {
        let why = format!("unsupported scheme {scheme:?} for KMS provider, only unix is supported");
        invalid("endpoint", endpoint, why);
    }
    if !kms.is_v1() && version != "v2" {
        let why =
            "unsupported apiVersion apiVersion for KMS provider, only v1 and v2 are supported";
        invalid("apiVersion", version, why.to_string());
    }
    if let Some(size) = kms.cachesize.filter(|_| !kms.is_v1()) {
        let why = "cachesize is not supported in v2";
        errors.push(FieldError::invalid(
            format!("{path}.cachesize"),
            i64::from(size),
            why,
        ));
    }
}

//! Reads text as it was typed, since YAML alone makes the number 1.1 of `zone: 1.10`, and maps as lists of pairs.

use api::codec::yaml::Scalars;
use serde_json::Value;

use super::{Setting, Settings, Syntax, canonical};
use crate::yaml::{self, Mapping};

/// A file with every scalar as text; null if it cannot be parsed.
pub(super) fn parse(file: &[u8]) -> Value {
    yaml::value(file, Scalars::Text).unwrap_or(Value::Null)
}

/// Replaces the numbers in a file's text settings, and its maps, with their spelling, which comes from [`parse`].
pub(super) fn restore<S: Settings>(settings: &mut Mapping, spelled: &Value) {
    for (key, value) in settings {
        let Some(setting) = S::setting(canonical::<S>(key)) else {
            continue;
        };
        for (index, item) in value.as_array_mut().into_iter().flatten().enumerate() {
            if let Some(text) = object(&setting.key, &spelled[key][index]) {
                *item = text.into();
            }
        }
        if let Some(list) = pairs(setting, value, &spelled[key]) {
            *value = list;
        } else if setting.is_text && setting.unit.is_none() {
            // A text with a unit rule is a duration or a count.
            replace_numbers(value, &spelled[key]);
        }
    }
}

/// A map in a setting whose items are `KEY=VALUE` or `SIGNAL<AMOUNT`, as the kubelet's file has them.
fn pairs(setting: &Setting, value: &Value, spelled: &Value) -> Option<Value> {
    let map = spelled
        .as_object()
        .filter(|_| value.is_object() && setting.syntax == Syntax::List)?;
    let sign = setting.value_name.matches(['=', '<']).next()?;
    let pair = |(key, value): (&String, &Value)| {
        let value = value.as_str().or(value.as_null().map(|()| ""))?;
        Some(format!("{key}{sign}{value}"))
    };
    map.iter().map(pair).collect()
}

/// An item that is an object in the kubelet's file.
fn object(key: &str, item: &Value) -> Option<String> {
    let field = |name: &str| item[name].as_str();
    let names = item.as_object()?.keys();
    match (key, names.filter(|name| *name != "timeAdded").count()) {
        ("register-with-taints", 2) => Some(format!("{}:{}", field("key")?, field("effect")?)),
        ("register-with-taints", 3) => Some(format!(
            "{}={}:{}",
            field("key")?,
            field("value")?,
            field("effect")?
        )),
        ("shutdown-grace-period-by-pod-priority", 2) => Some(format!(
            "{}={}s",
            field("priority")?,
            field("shutdownGracePeriodSeconds")?
        )),
        _ => None,
    }
}

fn replace_numbers(value: &mut Value, spelled: &Value) {
    match value {
        Value::Number(_) if spelled.is_string() => *value = spelled.clone(),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                replace_numbers(item, &spelled[index]);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{NodeConfig, Sources, given, listed};

    fn read(text: &str) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let sources = Sources {
            file: Some(file.path().into()),
            ..Sources::default()
        };
        let settings = given::<NodeConfig>(&sources).map_err(|error| error.to_string())?;
        Ok(listed(&settings).remove(0).1)
    }

    #[test]
    fn the_forms_of_the_kubelets_file_are_read() {
        for (text, list) in [
            (
                "eviction-hard: {memory.available: 4G, nodefs.available: 5%}",
                "memory.available<4G,nodefs.available<5%",
            ),
            ("eviction-hard: {}", ""),
            (
                "registerWithTaints: [{key: a, effect: NoSchedule}, {key: b, value: 1.10, effect: NoExecute}]",
                "a:NoSchedule,b=1.10:NoExecute",
            ),
            (
                "shutdownGracePeriodByPodPriority: [{priority: 0, shutdownGracePeriodSeconds: 9}]",
                "0=9s",
            ),
            ("{maxPods: 0, resolvConf: ''}", ""),
            ("{anonymous-auth: 'False', seccomp-default: T}", "true"),
            (
                "node-labels:\n  v: 1.10\n  gpu: yes\n  role:\n",
                "gpu=yes,role=,v=1.10",
            ),
            ("system-reserved: {cpu: 1}", "cpu=1"),
        ] {
            assert_eq!(read(text).unwrap(), list);
        }
        for (text, error) in [
            ("system-reserved: {memory: 512}", "512 bytes"),
            ("node-labels: {a: {b: c}}", "expected a list"),
            ("{maxPods: 1, max-pods: 2}", "same setting"),
            ("enforceNodeAllocatable: []", "only `pods`"),
            ("cluster-dns: {a: b}", "expected a list"),
        ] {
            assert!(read(text).unwrap_err().contains(error), "{text}");
        }
    }
}

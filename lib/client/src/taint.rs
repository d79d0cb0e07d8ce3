//! Whether a toleration covers a taint, for the controllers, the scheduler and nodes.

use k8s_openapi::api::core::v1::{Taint, Toleration};
use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceTaintRule, DeviceToleration};

/// Whether a pod's toleration covers a node's taint.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    covers(&toleration.effect, &taint.effect)
        && covers(&toleration.key, &taint.key)
        && compares(&toleration.operator, &toleration.value, &taint.value)
}

/// Whether a request's toleration covers a device's taint.
pub fn tolerates_device(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    covers(&toleration.effect, &taint.effect)
        && covers(&toleration.key, &taint.key)
        && compares(&toleration.operator, &toleration.value, &taint.value)
}

/// Whether a rule taints a device. An empty selector matches every device, and a missing one none.
pub fn selects_device(rule: &DeviceTaintRule, driver: &str, pool: &str, device: &str) -> bool {
    let matches = |wanted: &Option<String>, found| wanted.as_deref().is_none_or(|one| one == found);
    rule.spec.device_selector.as_ref().is_some_and(|selector| {
        matches(&selector.driver, driver)
            && matches(&selector.pool, pool)
            && matches(&selector.device, device)
    })
}

/// Tolerates the taints of a key and effect without a time limit. A like toleration loses its limit,
/// since eviction goes by the first one that covers a taint.
pub fn tolerate_forever(tolerations: &mut Vec<Toleration>, key: Option<&str>, effect: &str) {
    let wanted = [key.unwrap_or_default(), "Exists", effect];
    let mut is_there = false;
    for one in tolerations.iter_mut() {
        if [text(&one.key), text(&one.operator), text(&one.effect)] == wanted {
            one.toleration_seconds = None;
            is_there = true;
        }
    }
    if !is_there {
        tolerations.push(Toleration {
            key: key.map(String::from),
            operator: Some("Exists".into()),
            effect: Some(effect.into()),
            ..Toleration::default()
        });
    }
}

fn covers(wanted: &Option<String>, found: &str) -> bool {
    ["", found].contains(&text(wanted))
}

/// Validation rejects a new `Gt` or `Lt`, but a migrated pod may have one.
fn compares(operator: &Option<String>, wanted: &Option<String>, found: &Option<String>) -> bool {
    let number = |value| text(value).parse::<i64>().ok();
    let numbers = || number(found).zip(number(wanted));
    match text(operator) {
        "" | "Equal" => text(wanted) == text(found),
        "Exists" => true,
        "Gt" => numbers().is_some_and(|(found, wanted)| found > wanted),
        "Lt" => numbers().is_some_and(|(found, wanted)| found < wanted),
        _ => false,
    }
}

fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::from_value;

    #[test]
    fn nodes_and_devices_have_one_rule() {
        let taint = json!({"key": "k", "value": "7", "effect": "NoExecute"});
        for (key, operator, value, effect, expected) in [
            ("k", "Equal", "7", "NoExecute", true),
            ("k", "", "7", "", true),
            ("k", "Equal", "8", "", false),
            ("k", "Exists", "", "", true),
            ("", "Exists", "", "", true),
            ("j", "Exists", "", "", false),
            ("k", "Exists", "", "NoSchedule", false),
            ("k", "Gt", "6", "", true),
            ("k", "Lt", "7", "", false),
            ("k", "Odd", "7", "", false),
        ] {
            let one = json!({"key": key, "operator": operator, "value": value, "effect": effect});
            let node = tolerates(
                &from_value(one.clone()).unwrap(),
                &from_value(taint.clone()).unwrap(),
            );
            let device = tolerates_device(
                &from_value(one.clone()).unwrap(),
                &from_value(taint.clone()).unwrap(),
            );
            assert_eq!([node, device], [expected; 2], "{one}");
        }
    }
}

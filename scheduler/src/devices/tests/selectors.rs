//! Allocation with CEL selectors.

use super::*;
use crate::testing::device_names;

fn selectors(expression: &str) -> Value {
    json!([{"cel": {"expression": expression}}])
}

/// Devices `a`, `b` and `c` on node `n`, of which `c` has no model, in a class of working ones.
fn devices(model_of_a: &str) -> Devices {
    let mut devices = Devices::default();
    let working = selectors("!device.attributes[device.driver].?broken.orValue(false)");
    devices.set_class(&class("c", json!({"selectors": working})));
    set_models(&mut devices, model_of_a);
    devices
}

fn set_models(devices: &mut Devices, model_of_a: &str) {
    let all = json!([
        {"name": "broken", "attributes": {"broken": {"bool": true}}},
        {"name": "a", "attributes": {"model": {"string": model_of_a}}},
        {"name": "b", "attributes": {"model": {"string": "large"}, "pci.io/firmware": {"version": "2.0.0"}},
            "capacity": {"memory": {"value": "8Gi"}}},
        {"name": "c"},
    ]);
    devices.set_slice(&slice("n", all));
}

fn outcome(devices: &Devices, expression: &str, more: Value) -> String {
    let exactly = json!({"deviceClassName": "c", "selectors": selectors(expression)});
    let request = json!({"name": "r", "exactly": merged(exactly, more)});
    let metadata = json!({"name": "claim", "namespace": "ns"});
    let claim = read(json!({"metadata": metadata, "spec": {"devices": {"requests": [request]}}}));
    match allocate(&Stock::new(devices), &node("n", json!({})), &[claim], 100) {
        Ok(found) => device_names(&found),
        Err(Stuck::Failed(error)) => error,
        Err(stuck) => format!("{stuck:?}"),
    }
}

const LARGE: &str = "device.attributes[device.driver].model == 'large'";
const NO_MODEL: &str = "claim ns/claim: selector #0: CEL runtime error: no such key: model";

#[test]
fn selectors_of_class_and_request_choose_devices() {
    let devices = devices("small");
    let all = || json!({"allocationMode": "All"});
    for (expression, more, want) in [
        ("true", all(), "r=a r=b r=c"),
        ("false", json!({}), "Node"),
        (
            "device.attributes['pci.io'].?firmware == optional.of(semver('2.0.0'))",
            all(),
            "r=b",
        ),
        (
            "device.capacity[device.driver].exists(k, v, v.isGreaterThan(quantity('1Gi')))",
            all(),
            "r=b",
        ),
        // The error of `c` counts only if the search gets that far.
        (LARGE, json!({}), "r=b"),
        (LARGE, json!({"count": 2}), NO_MODEL),
        (LARGE, json!({"count": 3}), NO_MODEL),
        (LARGE, all(), NO_MODEL),
        (
            "1",
            json!({}),
            "claim ns/claim: selector #0: CEL compile error: must evaluate to bool or the unknown type, not int",
        ),
        ("lists.range(20000).all(n, n >= 0)", json!({}), "Late"),
    ] {
        for round in ["first", "cached"] {
            assert_eq!(
                outcome(&devices, expression, more.clone()),
                want,
                "{expression}, {round}"
            );
        }
    }
}

#[test]
fn results_follow_changes_of_a_slice() {
    let mut devices = devices("small");
    assert_eq!(outcome(&devices, LARGE, json!({})), "r=b");
    set_models(&mut devices, "large");
    assert_eq!(outcome(&devices, LARGE, json!({})), "r=a");
}

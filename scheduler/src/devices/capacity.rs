//! Devices that several claims can have at once: how much of its capacities each of them takes.

use std::collections::BTreeMap;

use api::values::quantity::{Format, Quantity};
use k8s_openapi::api::resource::v1::{
    CapacityRequestPolicyRange, CapacityRequirements, Device, DeviceCapacity,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;

/// What one allocation takes of a device, by capacity.
pub(super) type Share = BTreeMap<String, Text>;

fn quantity(text: &Text) -> Quantity {
    Quantity::parse(&text.0).unwrap_or_else(|_| Quantity::from_units(0))
}

/// What a request takes of a device. None if the device lacks a capacity that is asked for, or never
/// gives out as much of it.
pub(super) fn share(asked: Option<&CapacityRequirements>, device: &Device) -> Option<Share> {
    let none = BTreeMap::new();
    let capacities = device.capacity.as_ref().unwrap_or(&none);
    let asked = asked.and_then(|asked| asked.requests.as_ref());
    let mut names = asked.into_iter().flat_map(BTreeMap::keys);
    if !names.all(|name| capacities.contains_key(name)) {
        return None;
    }
    let taken = capacities.iter().map(|(name, capacity)| {
        let asked = asked.and_then(|asked| asked.get(name));
        Some((name.clone(), amount(asked, capacity)?))
    });
    taken.collect()
}

/// What is asked for, rounded up to what is given out.
fn amount(asked: Option<&Text>, capacity: &DeviceCapacity) -> Option<Text> {
    let policy = capacity.request_policy.as_ref();
    let Some(asked) = asked else {
        let default = policy.and_then(|policy| policy.default.as_ref());
        return Some(default.unwrap_or(&capacity.value).clone());
    };
    let Some(policy) = policy else {
        return Some(asked.clone());
    };
    if let Some(range) = &policy.valid_range {
        return within(asked, range);
    }
    match policy.valid_values.as_deref().unwrap_or_default() {
        [] => Some(asked.clone()),
        // They are sorted.
        values => {
            let mut values = values.iter();
            let enough = values.find(|value| quantity(asked) <= quantity(value));
            enough.cloned()
        }
    }
}

fn within(asked: &Text, range: &CapacityRequestPolicyRange) -> Option<Text> {
    let (wanted, least) = (quantity(asked), quantity(&range.min));
    let rounded = if wanted <= least {
        range.min.clone()
    } else if let Some(step) = &range.step {
        let (step, least) = (quantity(step).units().max(1), least.units());
        let above = wanted.units().saturating_sub(least);
        let steps = above / step + i64::from(above % step != 0);
        let rounded = least.saturating_add(steps.saturating_mul(step));
        let rounded = Quantity::from_units(rounded).in_format(Format::BinarySi);
        Text(rounded.to_string())
    } else {
        asked.clone()
    };
    let most = range.max.as_ref();
    let is_allowed = most.is_none_or(|most| quantity(&rounded) <= quantity(most));
    is_allowed.then_some(rounded)
}

/// Whether a device has a share left beside those that are taken.
pub(super) fn is_left(device: &Device, taken: &[Share], wanted: &Share) -> bool {
    let mut capacities = device.capacity.iter().flatten();
    capacities.all(|(name, capacity)| {
        let parts = taken.iter().chain([wanted]);
        let parts = parts.filter_map(|share| share.get(name));
        let zero = Quantity::from_units(0);
        let sum = parts.fold(zero, |sum, part| sum + &quantity(part));
        sum <= quantity(&capacity.value)
    })
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::{Value, json};

    use super::*;

    /// What a request for so much memory takes of a device of 40Gi.
    fn taken(policy: Value, asked: Value) -> Option<String> {
        let memory = json!({"value": "40Gi", "requestPolicy": policy});
        let device = json!({"name": "gpu", "capacity": {"memory": memory}});
        let asked: CapacityRequirements = from_value(json!({"requests": asked})).unwrap();
        let share = share(Some(&asked), &from_value(device).unwrap())?;
        Some(share["memory"].0.clone())
    }

    #[test]
    fn requests_are_rounded_up_to_what_a_device_gives_out() {
        let range =
            json!({"default": "1Gi", "validRange": {"min": "2Gi", "max": "8Gi", "step": "2Gi"}});
        let values = json!({"default": "1Gi", "validValues": ["1Gi", "10Gi"]});
        for (policy, asked, want) in [
            (json!(null), json!({}), Some("40Gi")),
            (json!(null), json!({"memory": "3Gi"}), Some("3Gi")),
            (json!(null), json!({"cores": "1"}), None),
            (range.clone(), json!({}), Some("1Gi")),
            (range.clone(), json!({"memory": "1Gi"}), Some("2Gi")),
            (range.clone(), json!({"memory": "5Gi"}), Some("6Gi")),
            (range, json!({"memory": "9Gi"}), None),
            (values.clone(), json!({"memory": "2Gi"}), Some("10Gi")),
            (values, json!({"memory": "11Gi"}), None),
        ] {
            assert_eq!(taken(policy, asked.clone()).as_deref(), want, "{asked}");
        }
    }
}

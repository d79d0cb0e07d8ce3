//! DeviceTaintRule: a taint that an administrator puts on the devices that a selector matches.

use api::doc::Doc;
use api::name;

use super::{EFFECTS, at_most, device_name, pool_name};
use crate::kinds::conditions;
use crate::kinds::facts::{Facts, Generation, Status};
use crate::strategy::Cx;
use crate::validation::pod::volumes::csi_driver;
use crate::validation::{At, Errors, same};

const CONDITIONS_MAX: usize = 8;
const EFFECT: &[&str] = &["spec", "taint", "effect"];
const TIME_ADDED: &[&str] = &["spec", "taint", "timeAdded"];

pub(crate) const TAINT_RULE: Facts = Facts {
    generation: Generation::Of(&["spec"]),
    status: Status::Own("{}"),
    status_keeps_metadata: true,
    prepare_update: reset_time_added,
    create: |_, new, errors| validate(errors, new, None),
    update: |_, new, old, errors| validate(errors, new, Some(old)),
    sub_update: |_, new, _, errors| {
        let list = new.path(&["status", "conditions"]);
        conditions::validate(errors, list);
        at_most(errors, list, CONDITIONS_MAX);
    },
    ..Facts::PLAIN
};

/// `tolerationSeconds` count from when the effect began, not from when the rule was created.
fn reset_time_added(cx: &Cx<'_>, new: &mut Doc, old: &Doc) {
    let is_kept = |path| same(At::root(new).path(path), At::root(old).path(path));
    if !is_kept(EFFECT) && is_kept(TIME_ADDED) {
        new.set_path(TIME_ADDED, cx.now);
    }
}

fn validate(errors: &mut Errors, new: At<'_>, old: Option<At<'_>>) {
    let selector = new.path(&["spec", "deviceSelector"]);
    if selector.has("driver") {
        csi_driver(errors, selector.get("driver"));
    }
    if selector.has("pool") {
        pool_name(errors, selector.get("pool"));
    }
    if selector.has("device") {
        device_name(errors, selector.get("device"));
    }
    let taint = new.path(&["spec", "taint"]);
    errors.names(taint.get("key"), name::label_key);
    errors.names(taint.get("value"), name::label_value);
    // A stored effect may be one that only a later version knows.
    if old.is_none_or(|old| !same(old.path(EFFECT), new.path(EFFECT))) {
        errors.need_one_of(new.path(EFFECT), &EFFECTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::testing::prepared_update;

    #[test]
    fn a_new_effect_resets_the_time_unless_the_client_sets_it() {
        let rule = |effect: &str, time: &str| {
            format!(r#"{{"spec":{{"taint":{{"effect":"{effect}","timeAdded":"{time}"}}}}}}"#)
        };
        let old = "2020-01-01T00:00:00Z";
        for (effect, sent, stored) in [
            ("None", old, old),
            ("NoExecute", old, "2024-01-02T03:04:05Z"),
            ("NoExecute", "2021-01-01T00:00:00Z", "2021-01-01T00:00:00Z"),
        ] {
            let new = prepared_update(&TAINT_RULE, "", &rule(effect, sent), &rule("None", old));
            assert_eq!(new.root().text(TIME_ADDED), stored);
        }
    }
}

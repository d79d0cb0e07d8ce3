//! The settings that `trireme config` does not change, or changes only with `--force`.

use crate::config::{Change, Declared, ServerConfig};
use crate::master::shared::is_local;

/// Why a setting cannot be changed on all masters, if it cannot.
pub fn refusal(key: &str) -> Option<&'static str> {
    if is_local(key) {
        return Some("it belongs to one machine: edit that master's server.yaml and restart it");
    }
    match ServerConfig::setting(key)?.change {
        Change::Refused(why) => Some(why),
        _ => None,
    }
}

/// What a change from the value `current` breaks although the masters become ready.
pub fn hazard(key: &str, current: &str) -> Option<&'static str> {
    match ServerConfig::setting(key)?.change {
        Change::Hazardous(why) => Some(why),
        Change::HazardousOnceSet(why) if !current.is_empty() => Some(why),
        _ => None,
    }
}

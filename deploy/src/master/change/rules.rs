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

/// Whether a running master takes over a new value of this setting without a restart.
pub fn is_live(key: &str) -> bool {
    ServerConfig::setting(key).is_some_and(|setting| setting.is_live)
}

/// What a change from the value `current` to `new` breaks although the masters become ready.
pub fn hazard(key: &str, current: &str, new: &str) -> Option<&'static str> {
    let is_kept = |item| new.split(',').any(|kept| kept == item);
    match ServerConfig::setting(key)?.change {
        Change::Hazardous(why) => Some(why),
        Change::HazardousToShorten(why) if !current.split(',').all(is_kept) => Some(why),
        Change::HazardousOnceSet(why) if !current.is_empty() => Some(why),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuers_and_audiences_may_be_added_but_not_removed() {
        for (key, current, new, is_safe) in [
            ("service-account-issuer", "a", "a,b", true),
            ("service-account-issuer", "a,b", "b,a", true),
            ("service-account-issuer", "b,a", "b", false),
            ("api-audiences", "", "a", false),
            ("api-audiences", "a", "", false),
        ] {
            assert_eq!(
                hazard(key, current, new).is_none(),
                is_safe,
                "{current} to {new}"
            );
        }
    }
}

//! The part of a backup's settings and files that a restored master keeps.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{ENCRYPTION_FILE, Shared};
use crate::config::values::Url;
use crate::config::{Declared, Scope, ServerConfig};
use crate::keys::credentials;

/// The names under which the two fields that are no settings can be dropped, as their flags have them.
const CONTROL_PLANE: &str = "control-plane";
const NAMES: &str = "names";

impl Shared {
    /// The settings of a trial copy. Of all keys it has only those that decrypt the data.
    #[must_use]
    pub fn for_trial(&self) -> Shared {
        let mut settings = self.settings.clone();
        settings.retain(|key, _| is_for_trials(key));
        settings.extend([
            ("trial".into(), true.into()),
            ("backup-target".into(), "none".into()),
            ("enable-bootstrap-token-auth".into(), false.into()),
        ]);
        let encryption = self.encryption().into_iter();
        let files = encryption.map(|file| (format!("pki/{ENCRYPTION_FILE}"), file.to_vec()));
        Shared {
            files: files.collect(),
            settings,
            ..Shared::default()
        }
    }

    /// The bundle of the API's authorities; empty if there is none.
    pub fn api_authorities(&self) -> Vec<u8> {
        let Some(file) = self.files.get("pki/api-ca.crt") else {
            return Vec::new();
        };
        // A stored bundle may have comments in another encoding, which the PEM parser skips.
        plain_text::decode(file).map_or_else(|_| file.clone(), |text| text.as_bytes().to_vec())
    }

    /// The virtual IP, if there is one.
    pub fn vip(&self) -> Option<IpAddr> {
        self.settings.get("vip")?.as_str()?.parse().ok()
    }

    /// The names that [`Shared::unset`] takes, without the settings that every master derives from its `pki`.
    pub fn inherited(&self) -> Vec<&str> {
        let settings = self.settings.iter();
        let is_derived = |name: &str| {
            let name = name.strip_prefix("pki/");
            name.is_some_and(credentials::is_shared)
        };
        let settings = settings.filter(|(_, value)| !value.as_str().is_some_and(is_derived));
        let mut names: Vec<&str> = settings.map(|(key, _)| key.as_str()).collect();
        names.extend(self.control_plane.as_ref().map(|_| CONTROL_PLANE));
        names.extend(self.names.first().map(|_| NAMES));
        names
    }

    /// Drops a setting, with the files, the URL and the certificate name that only it needs. One that has a safe value
    /// returns to it.
    pub fn unset(&mut self, key: &str) {
        let url: Option<Url> = self.control_plane.as_ref().and_then(|url| url.parse().ok());
        let host = match key {
            "vip" => self.vip().map(|vip| vip.to_string()),
            CONTROL_PLANE => url.as_ref().map(|url| url.host.clone()),
            _ => None,
        };
        if url.is_some_and(|url| Some(&url.host) == host.as_ref()) {
            self.control_plane = None;
        }
        self.names
            .retain(|name| key != NAMES && Some(name) != host.as_ref());
        let before = self.files_in_use();
        self.settings.remove(key);
        let safe = super::shared::safe_value(key);
        self.settings.extend(safe.map(|value| (key.into(), value)));
        let after = self.files_in_use();
        for name in before
            .difference(&after)
            .filter(|name| !name.starts_with("pki/"))
        {
            self.files.remove(name);
            self.references.remove(name);
        }
    }

    /// The files that settings name, directly, as a directory or through other files.
    fn files_in_use(&self) -> BTreeSet<String> {
        let is_named = |file: &&String| {
            let mut values = self.settings.values().filter_map(|value| value.as_str());
            values.any(|value| std::path::Path::new(file).starts_with(value))
        };
        let mut pending: Vec<&String> = self.files.keys().filter(is_named).collect();
        let mut used = BTreeSet::new();
        while let Some(file) = pending.pop() {
            if used.insert(file.clone()) {
                let named = self.references.get(file).into_iter();
                pending.extend(named.flat_map(|named| named.values()));
            }
        }
        used
    }
}

fn is_for_trials(key: &str) -> bool {
    ServerConfig::setting(key).is_some_and(|setting| setting.scope == Scope::SharedWithTrials)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config;
    use crate::master::shared::names_file;
    use crate::pki::rotation::{is_rotated, new_ca, overlap};

    #[test]
    fn the_encoding_of_a_bundle_does_not_hide_its_authorities() {
        let (ca, _) = new_ca("ca").unwrap();
        let saved = |contents: Vec<u8>| Shared {
            files: [("pki/api-ca.crt".into(), contents)].into(),
            ..Shared::default()
        };
        let marked = saved(format!("\u{feff}{ca}").into()).api_authorities();
        assert_eq!(marked, ca.as_bytes());
        let latin = saved([ca.as_bytes(), b"# caf\xe9\n"].concat()).api_authorities();
        assert!(overlap(&latin, ca.as_bytes()));
        let damaged = saved("no certificate".into()).api_authorities();
        assert!(!is_rotated(&damaged, ca.as_bytes()) && !is_rotated(ca.as_bytes(), &damaged));
    }

    fn original() -> Shared {
        let shared = json!({
            "files": {"pki/api-ca.key": "", "pki/encryption.yaml": "", "files/audit": "", "files/token": ""},
            "references": {"files/audit": {"token": "files/token"}},
            "settings": {
                "vip": "10.0.0.100", "audit-webhook-config-file": "files/audit",
                "cluster-cidr": "10.8.0.0/16", "a-later-setting": "x", "region-takeover": "arbiter",
            },
            "control_plane": "https://10.0.0.100:6443",
            "names": ["10.0.0.100", "api.example.test"],
        });
        serde_json::from_value(shared).unwrap()
    }

    #[test]
    fn a_trial_inherits_only_what_is_listed() {
        let trial = original().for_trial();
        assert!(trial.files.keys().eq(["pki/encryption.yaml"]));
        let kept = [
            "backup-target",
            "cluster-cidr",
            "enable-bootstrap-token-auth",
            "trial",
        ];
        assert_eq!(trial.inherited(), kept);
        for key in config::keys::<ServerConfig>() {
            assert!(!(is_for_trials(&key) && names_file(&key)), "{key}");
        }
    }

    #[test]
    fn a_dropped_setting_returns_to_its_safe_value() {
        let mut shared = original();
        shared.set("network-policy", "off".into()).unwrap();
        shared.unset("network-policy");
        assert_eq!(shared.settings["network-policy"], "enforce");
    }

    #[test]
    fn a_dropped_setting_takes_its_url_and_files_along() {
        let mut shared = original();
        shared.unset("audit-webhook-config-file");
        assert!(
            shared
                .files
                .keys()
                .eq(["pki/api-ca.key", "pki/encryption.yaml"])
        );
        assert!(shared.control_plane.is_some());
        shared.unset("vip");
        assert_eq!(
            shared.inherited(),
            [
                "a-later-setting",
                "cluster-cidr",
                "region-takeover",
                "names"
            ]
        );
        assert_eq!(shared.names, ["api.example.test"]);
    }
}

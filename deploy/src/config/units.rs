//! Rejects a duration or size whose unit was probably forgotten.
//!
//! A bare number has a default unit, as in etcd. It is accepted only where it is plausible for its setting; 0 and
//! values with a unit always pass. Syntax and ranges are checked elsewhere.

use std::collections::BTreeMap;

use serde_json::Value;

use self::BareNumber::{AtMost, Bytes, Millis, Quantities};
use super::{Declared, ServerConfig};

pub(super) const COMPACTION_MODE: &str = "auto-compaction-mode";
const COMPACTION_RETENTION: &str = "auto-compaction-retention";

/// The bare numbers that a setting or flag accepts, and an example of a right value.
#[derive(Debug, Clone, Copy)]
pub enum BareNumber {
    /// At least so many milliseconds. A count of the seconds in whole hours, such as 86400, must also be a multiple.
    Millis(u32, &'static str),
    /// At least so many bytes.
    Bytes(u32, &'static str),
    /// At most so many of the named unit.
    AtMost(u32, &'static str, &'static str),
    /// A list of `NAME=QUANTITY` or `NAME<QUANTITY`, in which amounts of bytes are at least a megabyte.
    Quantities,
}

/// The names in lists of quantities whose quantities are bytes.
const BYTE_QUANTITIES: [&str; 5] = [
    "memory",
    "ephemeral-storage",
    "memory.available",
    "nodefs.available",
    "imagefs.available",
];

impl BareNumber {
    /// Checks a value as it was written.
    ///
    /// # Errors
    /// If it is an implausible bare number. The message has an example.
    pub fn check(self, text: &str) -> Result<(), String> {
        if let Quantities = self {
            return check_quantities(text);
        }
        let text = text.trim();
        let Some(number) = text.parse::<f64>().ok().filter(|number| *number > 0.0) else {
            return Ok(());
        };
        let is_multiple = |of: u32| (number as u64).is_multiple_of(of.into());
        let (unit, advice, example) = match self {
            Millis(least, example)
                if number < least.into() || (is_multiple(3600) && !is_multiple(least)) =>
            {
                ("milliseconds", "add a unit (ms, s, m, h or d)", example)
            }
            Bytes(least, example) if number < least.into() => ("bytes", "add a unit", example),
            AtMost(most, unit, example) if number > most.into() => (unit, "use less", example),
            _ => return Ok(()),
        };
        Err(format!(
            "`{text}` would mean {text} {unit}: {advice}, such as {example}"
        ))
    }

    /// A value that passes the check, and has the same effect as one that fails it.
    pub(super) fn with_unit(self, key: &str, text: &str) -> String {
        let text = text.trim();
        match self {
            Millis(..) => format!("{text}ms"),
            Bytes(..) => format!("{text}B"),
            AtMost(..) if key == COMPACTION_RETENTION => format!("{text}h"),
            AtMost(most, ..) => most.to_string(),
            Quantities => Vec::from_iter(text.split(',').map(in_kilobytes)).join(","),
        }
    }
}

/// Checks the value of any setting.
pub(super) fn check(rule: BareNumber, value: &Value) -> Result<(), String> {
    match value {
        Value::Number(number) => rule.check(&number.to_string()),
        Value::String(text) => rule.check(text),
        Value::Array(items) => items.iter().try_for_each(|item| check(rule, item)),
        _ => Ok(()),
    }
}

fn check_quantities(text: &str) -> Result<(), String> {
    let pairs = text
        .split(',')
        .filter_map(|pair| pair.trim().split_once(['=', '<']));
    pairs
        .filter(|(name, _)| BYTE_QUANTITIES.contains(name))
        .try_for_each(|(name, amount)| {
            let checked = Bytes(1_000_000, "500Mi").check(amount);
            checked.map_err(|why| format!("{name}: {why}"))
        })
}

/// Rewrites a pair with a bare amount of bytes. Quantities have no suffix for single bytes.
fn in_kilobytes(pair: &str) -> String {
    let amount = pair.rsplit(['=', '<']).next().unwrap_or_default();
    match (check_quantities(pair), amount.trim().parse::<f64>()) {
        (Err(_), Ok(bytes)) => format!("{}{}k", &pair[..pair.len() - amount.len()], bytes / 1000.0),
        _ => pair.into(),
    }
}

/// Whether a setting is no duration under this `auto-compaction-mode`.
pub(super) fn counts_revisions(key: &str, mode: Option<&str>) -> bool {
    key == COMPACTION_RETENTION && mode.map(str::trim) == Some("revision")
}

/// Rewrites the settings of an earlier release's backup, so that they are accepted and have the same effect.
pub(crate) fn migrate(settings: &mut BTreeMap<String, Value>) {
    let mode = settings.get(COMPACTION_MODE).cloned().unwrap_or_default();
    for (key, value) in settings {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), |text| text.trim().into());
        let rule = ServerConfig::setting(key).and_then(|setting| setting.unit);
        let rule = rule.filter(|_| !counts_revisions(key, mode.as_str()));
        if let Some(rule) = rule.filter(|rule| rule.check(&text).is_err()) {
            *value = rule.with_unit(key, &text).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::*;
    use crate::master::{Master, Ports, Shared, Start};

    fn read<S: Settings>(setting: &str) -> Result<(), String> {
        let sources = Sources::of_flags(&[setting.split_once('=').unwrap()]);
        given::<S>(&sources)
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// The settings that take a duration or a size, also as a bare number.
    fn with_default_unit<S: Settings>() -> Vec<Setting> {
        let takes = |key: &str, value: &str| read::<S>(&format!("{key}={value}")).is_ok();
        let mut settings = S::table().to_vec();
        settings.retain(|Setting { key, .. }| {
            (takes(key, "5s") || takes(key, "5MiB"))
                && takes(key, "600000000")
                && !takes(key, "word")
        });
        settings
    }

    #[test]
    fn every_duration_and_size_has_a_rule() {
        let settings = [
            with_default_unit::<ServerConfig>(),
            with_default_unit::<StandaloneStoreConfig>(),
            with_default_unit::<ApiServerConfig>(),
            with_default_unit::<ControllerManagerConfig>(),
            with_default_unit::<SchedulerConfig>(),
            with_default_unit::<CloudConfig>(),
            with_default_unit::<NodeConfig>(),
        ]
        .concat();
        assert!(settings.len() > 30, "{settings:?}");
        for setting in settings {
            assert!(setting.unit.is_some(), "{}", setting.key);
        }
    }

    #[test]
    fn only_implausible_bare_numbers_are_rejected() {
        let wrong = "backup-interval=3600 backup-interval=86400 backup-history=7 backup-history=2592000 \
            memory-limit=4096 memory-limit=0.5 cluster-signing-duration=31536000 shutdown-timeout=30 \
            etcd-compaction-interval=300 reserve-bytes=256 event-ttl=60 audit-log-maxsize=104857600 \
            auto-compaction-retention=3600 corrupt-check-time=1800 max-staleness=300 heartbeat-interval=1 \
            watch-progress-notify-interval=600 audit-log-maxage=1h audit-log-maxsize=1kB";
        for setting in wrong.split(' ') {
            assert!(
                read::<ServerConfig>(setting)
                    .expect_err(setting)
                    .contains("such as")
            );
        }
        let wrong = "node-lease-duration=40 container-log-max-size=10 system-reserved=cpu=1,memory=512 \
            eviction-hard=nodefs.available<10";
        for setting in wrong.split(' ') {
            assert!(
                read::<NodeConfig>(setting)
                    .expect_err(setting)
                    .contains("such as")
            );
        }
        let right = "heartbeat-interval=100 election-timeout=3600 quota-backend-bytes=8589934592 memory-limit=0 \
            backup-history=0 backup-history=7d backup-interval=3600000 backup-interval=2s event-ttl=2d";
        for setting in right.split(' ') {
            assert_eq!(read::<ServerConfig>(setting), Ok(()));
        }
        assert_eq!(
            read::<NodeConfig>("eviction-hard=pid.available<100,nodefs.available<5%"),
            Ok(())
        );
    }

    #[test]
    fn inherited_bare_numbers_keep_their_meaning() {
        let dir = tempfile::tempdir().unwrap();
        let master = Master {
            dir: dir.path().join("master"),
            data_dir: dir.path().join("store"),
            name: "a".into(),
            address: "127.0.0.1".into(),
            names: Vec::new(),
            ports: Ports::default(),
            control_plane: None,
            settings: Vec::new(),
        };
        let mut shared = Shared::default();
        shared.settings.insert("backup-history".into(), 7.into());
        shared
            .settings
            .insert("auto-compaction-retention".into(), "10000".into());
        master.create(&shared, Start::Restored).unwrap();
        let settings = crate::master::settings(&master.dir).unwrap();
        assert_eq!(settings.backup.backup_history.to_string(), "7ms");
        assert_eq!(settings.store.auto_compaction_retention, "10000h");
    }

    #[test]
    fn the_audit_logs_limits_take_units() {
        for text in [
            "{audit-log-maxage: 30d, audit-log-maxsize: 1GiB}",
            "{audit-log-maxage: 30, audit-log-maxsize: 1024}",
        ] {
            let api: ApiConfig = crate::yaml::decode(text.as_bytes()).unwrap();
            assert_eq!(
                (api.audit_log_maxage.0, api.audit_log_maxsize.0),
                (30, 1024)
            );
        }
    }

    #[test]
    fn a_number_of_revisions_needs_no_unit() {
        let flags = [
            ("auto-compaction-retention", "10000"),
            ("auto-compaction-mode", "revision"),
        ];
        given::<ServerConfig>(&Sources::of_flags(&flags)).unwrap();
        let mut inherited = BTreeMap::from(
            flags.map(|(key, value)| (key.to_string(), serde_json::Value::from(value))),
        );
        migrate(&mut inherited);
        assert_eq!(inherited["auto-compaction-retention"], "10000");
    }
}

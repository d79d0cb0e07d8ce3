//! The settings of what acts on machines.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use super::declare::settings;
use super::values::{RegionTakeover, Span};
use super::{BackupLocation, Problem, ServerConfig};

/// Heartbeats are up to 12 s apart, and the probe of an overdue node takes 7 s.
const FENCING_DELAY_MIN: Duration = Duration::from_secs(20);

settings! {
    /// The machine provider, and what uses it.
    pub struct MachinesConfig;

    section "Fencing" {
        /// The file of a [machine provider](../setup/machine-providers.md), for fencing and node pools.
        pub machine_provider_config: Option<PathBuf>;
        /// [Power off silent nodes](../setup/fencing.md), so that their StatefulSet pods and volumes move.
        pub fencing: bool = false;
        /// The time since a node's last heartbeat after which it is powered off; at least `20s`.
        pub fencing_delay: Span = "20s", unit: Millis(1_000, "30s");
        /// The limit of open and recently ended fences.
        pub fencing_budget: usize = 3;
        /// Fencing pauses if more nodes are silent at once.
        pub fencing_max_silent: usize = 1;
        /// What lets one of two sites [take over by itself](../setup/two-sites.md#automatic-takeover): nothing
        /// (`manual`), or the S3 bucket of the backups (`arbiter`).
        pub region_takeover: RegionTakeover = "manual";
    },
}

pub(super) fn problems(config: &ServerConfig) -> Vec<Problem> {
    let mut problems = Vec::new();
    if config.trial && config.machines.machine_provider_config.is_some() {
        problems.push(Problem {
            key: "machine-provider-config",
            message: "a trial would power off and delete the original's machines".into(),
        });
    }
    let machines = &config.machines;
    if machines.fencing && machines.machine_provider_config.is_none() {
        problems.push(Problem {
            key: "fencing",
            message: "needs machine-provider-config".into(),
        });
    }
    if machines.fencing_delay.0 < FENCING_DELAY_MIN {
        problems.push(Problem {
            key: "fencing-delay",
            message: format!(
                "must be at least {FENCING_DELAY_MIN:?}, since heartbeats are up to 12s apart"
            ),
        });
    }
    if machines.fencing_max_silent == 0 {
        problems.push(Problem {
            key: "fencing-max-silent",
            message: "must be at least 1".into(),
        });
    }
    problems.extend(takeover_problem(config));
    problems
}

/// Replaces the stored value `region-takeover: provider` of release 0.3.0, and returns a warning. The file stays as it is,
/// for the way back.
pub(super) fn replace_retired(key: &str, value: &mut Value) -> Option<String> {
    if key != "region-takeover" || *value != "provider" {
        return None;
    }
    *value = "manual".into();
    Some(
        "region-takeover=provider no longer exists, and means `manual`: set that, or `arbiter`"
            .into(),
    )
}

fn takeover_problem(config: &ServerConfig) -> Option<Problem> {
    let target = config.backup.location(&config.store.data_dir);
    let has_bucket = matches!(target, Ok(Some(BackupLocation::S3 { .. })));
    (config.machines.region_takeover == RegionTakeover::Arbiter && !has_bucket).then(|| Problem {
        key: "region-takeover",
        message:
            "`arbiter` needs backup-target=s3://BUCKET/PREFIX: set that, or region-takeover=manual"
                .into(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Sources, assigned, given, load, notices};
    use super::*;

    #[test]
    fn an_automatic_takeover_needs_its_authority() {
        for (mode, target, expected) in [
            ("arbiter", "none", "needs backup-target=s3://"),
            ("arbiter", "/mnt/backups", "needs backup-target=s3://"),
            ("auto", "s3://b", "manual, arbiter"),
        ] {
            let flags = [("region-takeover", mode), ("backup-target", target)];
            let error = load::<ServerConfig>(&Sources::of_flags(&flags)).unwrap_err();
            assert!(seams::error_chain(&error).contains(expected), "{error}");
        }
    }

    #[test]
    fn the_provider_mode_is_manual_where_it_is_stored_and_cannot_be_assigned() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "region-takeover: provider\n").unwrap();
        let stored = Sources {
            file: Some(file.path().into()),
            ..Sources::default()
        };
        for sources in [
            stored,
            Sources::of_flags(&[("region-takeover", "provider")]),
        ] {
            let settings = given::<ServerConfig>(&sources).unwrap();
            assert_eq!(settings["region-takeover"], "manual");
            assert!(notices::<ServerConfig>(&sources)[0].contains("no longer exists"));
            let error = assigned::<ServerConfig>(&sources).unwrap_err();
            assert!(
                seams::error_chain(&error).contains("manual, arbiter"),
                "{error}"
            );
        }
    }
}

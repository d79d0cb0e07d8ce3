//! The settings of what acts on machines.

use std::path::PathBuf;
use std::time::Duration;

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
        /// (`manual`), the S3 bucket of the backups (`arbiter`), or the machine provider (`provider`).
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

fn takeover_problem(config: &ServerConfig) -> Option<Problem> {
    let target = config.backup.location(&config.store.data_dir);
    let mode = config.machines.region_takeover;
    let needed = match mode {
        RegionTakeover::Arbiter if !matches!(target, Ok(Some(BackupLocation::S3 { .. }))) => {
            "backup-target=s3://BUCKET/PREFIX"
        }
        RegionTakeover::Provider if config.machines.machine_provider_config.is_none() => {
            "machine-provider-config"
        }
        _ => return None,
    };
    Some(Problem {
        key: "region-takeover",
        message: format!("`{mode}` needs {needed}: set that, or region-takeover=manual"),
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Sources, load};
    use super::*;

    #[test]
    fn an_automatic_takeover_needs_its_authority() {
        for (mode, target, expected) in [
            ("arbiter", "none", "needs backup-target=s3://"),
            ("arbiter", "/mnt/backups", "needs backup-target=s3://"),
            ("provider", "s3://b", "needs machine-provider-config"),
            ("auto", "s3://b", "manual, arbiter, provider"),
        ] {
            let flags = [("region-takeover", mode), ("backup-target", target)];
            let error = load::<ServerConfig>(&Sources::of_flags(&flags)).unwrap_err();
            assert!(seams::error_chain(&error).contains(expected), "{error}");
        }
    }
}

//! Finds the bugs of an unmodified operator: it runs behind a proxy, is perturbed at one point in each trial, and must
//! still reach the states of an unperturbed run. The method follows Sieve (Sun et al., OSDI 2022).
//!
//! Without IO:
//!
//! - `normalize` removes times and IDs from objects; `diff` compares JSON with two references.
//! - `reference` has the recordings and what they require of a trial; `plan` derives the perturbations from them.
//! - `outcome` has the results, and `summary` their verdict; `cpu` tells a computing operator from an idle one.
//!
//! One run, on a cluster of its own:
//!
//! - `proxy` serves the operator and injects the faults; `supervisor` keeps the operator running.
//! - `mirror` follows all objects, and `volumes` binds their claims; `activity` tells when the cluster has settled.
//! - `checks` runs the user's checks; `environment` starts all of these.
//! - `record` makes a reference run, and `trial` a perturbed one.
//!
//! `campaign` schedules the runs, and `progress` shows them.

mod activity;
mod campaign;
mod checks;
mod cpu;
mod diff;
mod environment;
mod mirror;
mod normalize;
mod outcome;
mod plan;
mod progress;
mod proxy;
mod record;
mod reference;
mod summary;
mod supervisor;
mod trial;
mod volumes;

use std::path::PathBuf;
use std::time::Duration;

use super::operator::UserWorkload;
pub(crate) use campaign::{is_run_name, run};
pub(crate) use normalize::Ignore;
pub(crate) use outcome::Outcome;
pub(crate) use plan::Selector;
pub(crate) use summary::{Summary, TrialResult};

const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// For the tool's own requests.
const REQUEST_DEADLINE: Duration = Duration::from_secs(30);
const WATCH_TIMEOUT: Duration = Duration::from_secs(3600);

/// The parameters of a campaign: the reference runs and all trials.
pub(crate) struct Settings {
    /// The `trireme` binary.
    pub(crate) binary: PathBuf,
    pub(crate) hollow_nodes: u16,
    /// `KEY=VALUE` settings of the master.
    pub(crate) master_settings: Vec<(String, String)>,
    pub(crate) user: UserWorkload,
    /// The shell commands of the steps from 1 on. Step 0 applies the manifests and starts the operator.
    pub(crate) steps: Vec<String>,
    pub(crate) ignored: Vec<Ignore>,
    /// The perturbations to try; all if empty.
    pub(crate) selectors: Vec<Selector>,
    /// The time without a change after which a reference has settled.
    pub(crate) quiet: Duration,
    /// The time without a change after which a difference is a finding.
    pub(crate) recovery: Duration,
    /// The deadline for the operator's start, for a step's command, and for settling.
    pub(crate) timeout: Duration,
    /// The number of trials at a time.
    pub(crate) jobs: usize,
    /// Gets a directory for each run.
    pub(crate) dir: PathBuf,
}

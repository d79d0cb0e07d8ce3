//! The input of the checkers: the history and the oracle log of a run, in memory or in its directory.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

use super::log::Log;
use super::operation::{self, Operation};
use super::oracle::Entry;
use super::resource::Resource;
use super::servers::EPOCH;
use super::{checkers, workloads};
use crate::checkers::Report;
use crate::history::{Process, Record, read_lines, write_lines};

/// The file that marks the directory of a Kubernetes run.
pub const SUMMARY_FILE: &str = "kubernetes.json";
const ORACLE_FILE: &str = "oracle.jsonl";

/// The parameters of the workloads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    /// The namespace of the workloads. It must exist.
    pub namespace: String,
    /// The seed of their choices.
    pub seed: u64,
    /// Operations per second of each workload.
    pub rate: f64,
    /// Whether the cluster is the user's: nothing outside the namespace is touched.
    pub is_foreign: bool,
    /// The names of the workloads.
    pub workloads: Vec<String>,
}

/// The output of a load, apart from the history.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Observations {
    /// The parameters.
    pub setup: Setup,
    /// The number of servers.
    pub servers: usize,
    /// Whether they are Trireme's, which promises more than stock Kubernetes.
    #[serde(default)]
    pub is_trireme: bool,
    /// Failures of the final phase. They make the verdict unknown.
    pub errors: Vec<String>,
    /// The oracle's entries.
    #[serde(skip)]
    pub entries: Vec<Entry>,
}

impl Observations {
    /// Writes them to a run's directory.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn save(&self, dir: &Path) -> Result<()> {
        write_lines(&dir.join(ORACLE_FILE), &self.entries)?;
        write_lines(&dir.join(SUMMARY_FILE), &[self])
    }
}

/// Everything that the checkers know about a run.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// The parameters.
    pub setup: Setup,
    /// The number of servers.
    pub servers: usize,
    /// Whether they are Trireme's, which promises more than stock Kubernetes.
    pub is_trireme: bool,
    /// Failures of the final phase.
    pub errors: Vec<String>,
    /// The whole history.
    pub records: Vec<Record>,
    /// The clients' operations, in the order of their invocations.
    pub operations: Vec<Operation>,
    /// The oracle log of each epoch; never empty. A restore ends an epoch.
    pub epochs: Vec<Log>,
    /// The record indexes at which the epochs after the first begin.
    restores: Vec<u64>,
}

impl Evidence {
    /// Combines a history with the observations of its load.
    ///
    /// # Errors
    ///
    /// If the records are not a history, or do not belong to the observations.
    pub fn new(records: Vec<Record>, observations: Observations) -> Result<Evidence> {
        let restores: Vec<u64> = notes(&records, EPOCH).map(|record| record.index).collect();
        let mut entries = vec![Vec::new(); restores.len() + 1];
        for entry in observations.entries {
            ensure!(
                entry.epoch < entries.len(),
                "the history lacks a restore that the oracle saw"
            );
            entries[entry.epoch].push(entry);
        }
        Ok(Evidence {
            setup: observations.setup,
            servers: observations.servers,
            is_trireme: observations.is_trireme,
            errors: observations.errors,
            operations: operation::pair(&records)?,
            records,
            epochs: entries.into_iter().map(Log::build).collect(),
            restores,
        })
    }

    /// Reads a run's directory.
    ///
    /// # Errors
    ///
    /// If a file is missing or malformed.
    pub fn load(dir: &Path) -> Result<Evidence> {
        let path = dir.join(SUMMARY_FILE);
        let read =
            || -> Result<Observations> { Ok(serde_json::from_slice(&std::fs::read(&path)?)?) };
        let mut observations = read().with_context(|| format!("read {}", path.display()))?;
        observations.entries = read_lines(&dir.join(ORACLE_FILE))?;
        Evidence::new(read_lines(&dir.join("history.jsonl"))?, observations)
    }

    /// Runs the checker of the oracle log, those of the workloads, and that of liveness.
    pub fn check(&self) -> Vec<Report> {
        let mut reports = vec![checkers::oracle::check(self)];
        for name in &self.setup.workloads {
            let Some(workload) = workloads::named(name) else {
                reports[0].unknown(format!("this version has no workload {name:?}"));
                continue;
            };
            reports.extend(workload.checkers().iter().map(|check| check(self)));
        }
        reports.extend(crate::liveness::check(&self.records));
        reports
    }

    /// The operations of this name.
    pub fn calls<'a>(&'a self, f: &'a str) -> impl Iterator<Item = &'a Operation> {
        self.operations
            .iter()
            .filter(move |operation| operation.f == f)
    }

    /// The records of this name that workloads, the nemesis and other named processes wrote.
    pub fn notes<'a>(&'a self, f: &'a str) -> impl Iterator<Item = &'a Record> {
        notes(&self.records, f)
    }

    /// The epoch of a record.
    pub fn epoch_at(&self, index: u64) -> usize {
        self.restores.partition_point(|restore| *restore <= index)
    }

    /// Makes a report unknown if the log of one of these resources is missing or has a gap.
    pub fn require(&self, resources: &[Resource], report: &mut Report) {
        for Resource { plural, .. } in resources {
            let mut logs = self
                .epochs
                .iter()
                .filter_map(|log| log.coverage.get(*plural));
            if let Some((from, to)) = logs.find_map(|coverage| coverage.gaps.first()) {
                report.unknown(format!(
                    "no server sent the changes of {plural} between revisions {from} and {to}"
                ));
            }
            if self
                .epochs
                .last()
                .is_none_or(|log| !log.coverage.contains_key(*plural))
            {
                report.unknown(format!("the oracle has no log of {plural}"));
            }
        }
    }
}

fn notes<'a>(records: &'a [Record], f: &'a str) -> impl Iterator<Item = &'a Record> {
    records
        .iter()
        .filter(move |record| record.f == f && matches!(record.process, Process::Named(_)))
}

//! The duties of one process.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::evidence::Record;
use super::{Duty, Evidence};
use crate::metrics::{labels, write_values};
use crate::mutants::Mutant;
use crate::{Finding, Weight, lock};

/// The duties of a tree of [`Tasks`](crate::Tasks).
#[derive(Default)]
pub struct Duties {
    entries: Mutex<Vec<Entry>>,
}

struct Entry {
    record: Weak<Record>,
    ended: CancellationToken,
}

/// The state of all duties with one code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DutyReport {
    /// The code.
    pub code: String,
    /// The weight that a finding has.
    pub weight: Weight,
    /// The age of the last success, of the instance whose is oldest; `None` if one has had none.
    pub seconds_since_success: Option<u64>,
    /// That of the first instance that has one.
    pub finding: Option<Finding>,
}

impl Duties {
    /// Adds a duty, until its evidence is dropped or `ended` is cancelled.
    pub(crate) fn declare(&self, duty: Duty, ended: CancellationToken) -> Evidence {
        let evidence = Evidence::detached(duty);
        let record = Arc::downgrade(&evidence.0);
        let mut entries = lock(&self.entries);
        // Only before the list grows, so that many declarations take linear time.
        if entries.len() == entries.capacity() {
            entries.retain(|entry| entry.current().is_some());
        }
        entries.push(Entry { record, ended });
        evidence
    }

    /// All duties, by code.
    pub fn report(&self) -> Vec<DutyReport> {
        let records = Vec::from_iter(lock(&self.entries).iter().filter_map(Entry::current));
        #[cfg(feature = "mutants")]
        super::planted::follow_list(&records);
        let mut by_code: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
        for record in &records {
            by_code.entry(record.duty.code).or_default().push(record);
        }
        by_code.values().map(|all| DutyReport::of(all)).collect()
    }

    /// The findings of all duties.
    pub fn findings(&self) -> Vec<Finding> {
        let reports = self.report().into_iter();
        reports.filter_map(|report| report.finding).collect()
    }

    /// Appends `trireme_finding` in Prometheus' text format, for the duties and for the `others` of this process.
    pub(crate) fn write_metrics(&self, others: &[Finding], out: &mut String) {
        let mut is_found = BTreeMap::new();
        for report in self.report() {
            is_found.insert((report.code, report.weight), report.finding.is_some());
        }
        for finding in others {
            is_found.insert((finding.code.clone(), finding.weight), true);
        }
        let samples = is_found.into_iter().map(|((code, weight), is_found)| {
            let labels = labels(&["code", "weight"], &[&code, weight.name()]);
            (labels, f64::from(u8::from(is_found)))
        });
        let help = "Whether this process has the finding with this code.";
        write_values(out, "trireme_finding", help, samples);
    }
}

impl Entry {
    fn current(&self) -> Option<Arc<Record>> {
        self.record.upgrade().filter(|_| !self.ended.is_cancelled())
    }
}

impl DutyReport {
    /// `instances` is not empty.
    fn of(instances: &[&Record]) -> Self {
        let mut findings = instances.iter().filter_map(|record| record.finding());
        let is_hidden =
            Mutant::DutyUnreported.is_planted() && instances[0].duty.code == "disk-space";
        let mut finding = findings.next().filter(|_| !is_hidden);
        if let (Some(first), more @ 1..) = (&mut finding, findings.count()) {
            first.message += &format!(" (and {more} more)");
        }
        // `None` is the least.
        let oldest = instances.iter().map(|record| record.last_success()).min();
        Self {
            code: instances[0].duty.code.to_owned(),
            weight: instances[0].duty.weight,
            seconds_since_success: oldest.flatten().map(|at| at.elapsed().as_secs()),
            finding,
        }
    }
}

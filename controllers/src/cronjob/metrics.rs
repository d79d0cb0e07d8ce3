//! The `cronjob_controller_*` metric.

use jiff::Timestamp;
use seams::metrics::{Histogram, Labels, write_series};

use crate::job::Job;
use crate::metrics::{Page, doubling};

const BOUNDS: &[f64] = &doubling::<10>(1.0);

pub(super) struct CreationSkew(Histogram);

impl Default for CreationSkew {
    fn default() -> Self {
        Self(Histogram::new(BOUNDS))
    }
}

impl Page for CreationSkew {
    fn write(&self, out: &mut String) {
        let name = "cronjob_controller_job_creation_skew_duration_seconds";
        let help = "How long after their scheduled time Jobs were created.";
        write_series(out, name, help, [(Labels::new(), self.0.clone())]);
    }
}

impl CreationSkew {
    pub(super) fn observe(&self, job: &Job, scheduled: Timestamp) {
        if let Some(created) = &job.metadata.creation_timestamp {
            let skew = created.0.duration_since(scheduled);
            self.0.observe(skew.as_secs_f64());
        }
    }
}

//! The page `/metrics/slis` of nodes, standalone schedulers and controller managers.

use seams::metrics::{Counter, Family, Gauge};

/// The results of the health checks that clients have requested from one server.
pub struct HealthChecks {
    last: Family<Gauge>,
    counts: Family<Counter>,
}

impl Default for HealthChecks {
    fn default() -> Self {
        Self {
            last: Family::new(
                "kubernetes_healthcheck",
                "Whether a health check passed when it last ran.",
                &["name", "type"],
                (),
            ),
            counts: Family::new(
                "kubernetes_healthchecks_total",
                "Health checks by result.",
                &["name", "status", "type"],
                (),
            ),
        }
    }
}

impl HealthChecks {
    /// Records a result. `endpoint` is `healthz`, `livez` or `readyz`.
    pub fn record(&self, check: &'static str, endpoint: &'static str, has_passed: bool) {
        let status = if has_passed { "success" } else { "error" };
        self.last.of(&[check, endpoint]).set(has_passed.into());
        self.counts.of(&[check, status, endpoint]).inc();
    }

    /// The page in the Prometheus text format.
    pub fn render(&self) -> String {
        let mut page = String::new();
        self.last.write(&mut page);
        self.counts.write(&mut page);
        page
    }
}

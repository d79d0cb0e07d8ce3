//! Pod start latency in a burst. The nodes take turns, so that each has the whole machine.

use std::time::Duration;

use anyhow::Result;

use crate::latency::percentile_ms;
use crate::node::testbed::Testbed;
use crate::node::{Options, pods};
use crate::report::{Aim, Report};

/// Sandboxes and directories are removed after their Pod objects.
const CLEANUP_PAUSE: Duration = Duration::from_secs(3);

pub(crate) async fn measure(testbed: &Testbed, options: &Options, report: &Report) -> Result<()> {
    let machines = testbed.machines();
    let mut latencies = vec![Vec::new(); machines.len()];
    for round in 0..options.rounds {
        let group = format!("burst-{round}");
        for (machine, latencies) in machines.iter().zip(&mut latencies) {
            tokio::time::sleep(CLEANUP_PAUSE).await;
            latencies.extend(pods::start(testbed, machine, &group, options.pods).await?);
            pods::delete_all(testbed).await?;
        }
    }
    for (name, share, aim) in [("p50", 0.5, Aim::None), ("p99", 0.99, Aim::MaxRatio(1.0))] {
        let metric = format!("pod start {name}, burst of {}", options.pods);
        report.add_pair(&metric, percentile_ms(&mut latencies, share), "ms", aim);
    }
    Ok(())
}

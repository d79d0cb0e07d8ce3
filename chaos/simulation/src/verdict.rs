//! The checkers' verdict on the history of the store's clients.

use chaos::checkers::certificate::EventLog;
use chaos::checkers::{Report, Verdict};
use chaos::evidence::{Evidence, RunInfo};
use chaos::history::{Recorder, operations};

use crate::plan::Plan;
use crate::situations::Situations;

/// Holds the clients' history against the members'. `places` are the members that were read at
/// the end.
pub fn check(
    plan: &Plan,
    recorder: &Recorder,
    log: &EventLog,
    places: &[u32],
    situations: &mut Situations,
) -> Vec<String> {
    let (records, watch) = recorder.take();
    let operations = match operations(&records) {
        Ok(operations) => operations,
        Err(error) => return vec![format!("no history: {error:#}")],
    };
    let info = RunInfo {
        scenario: format!("simulation-{}", plan.workload.name()),
        seed: plan.seed,
        seconds: plan.span.as_secs(),
        system: "trireme".to_owned(),
        binary: "simulation".to_owned(),
        members: places.len(),
        checks: plan.workload.checks(),
        faults: Vec::new(),
        writes_min: 0,
        lease_early_ms: 0,
        plants: Vec::new(),
        troubles: Vec::new(),
    };
    let logs = places.iter().map(|place| (*place, log.clone())).collect();
    let evidence = Evidence {
        info,
        records,
        operations,
        watch,
        logs,
    };
    let reports = evidence.check();
    situations.met(&reports, &evidence.watch);
    let mut problems = Vec::new();
    for report in &reports {
        if let Some(reason) = &report.unknown {
            problems.push(format!("unknown {}: {reason}", report.checker));
        }
        problems.extend(violations(report));
    }
    problems
}

/// The problems of a report: at least one if its verdict is invalid.
pub fn violations(report: &Report) -> Vec<String> {
    let checker = &report.checker;
    match (report.verdict, &report.anomalies[..]) {
        (Verdict::Invalid, []) => vec![format!("{checker}: invalid")],
        (Verdict::Invalid, anomalies) => anomalies
            .iter()
            .map(|one| format!("{checker} {}: {}", one.kind, one.message))
            .collect(),
        _ => Vec::new(),
    }
}

/// A digest of bytes: FNV-1a, for comparisons only.
pub fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

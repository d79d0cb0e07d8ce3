//! The verdict on the reports of `trireme status`, during the faults and after them.

use std::time::Duration;

use super::event::{PROCESS, Recorded, Sample, Strike, Timeline};
use super::{CLEAR_BOUND, NOTICE_BOUND};
use crate::checkers::Report;
use crate::liveness::{Health, Requirements};

/// `None` if the run did not observe `status`.
pub(super) fn check(timeline: &Timeline) -> Option<Report> {
    let hosts = timeline.hosts.as_ref()?;
    let mut report = Report::new(PROCESS);
    for sample in &timeline.samples {
        report.count("samples", 1);
        report.count("unreadable", sample.value.status.is_err().into());
        check_during_faults(timeline, hosts, sample, &mut report);
    }
    for is_on_master in [true, false] {
        check_after_faults(timeline, is_on_master, &mut report);
    }
    Some(report)
}

fn check_during_faults(
    timeline: &Timeline,
    hosts: &Requirements,
    sample: &Recorded<Sample>,
    report: &mut Report,
) {
    let is_lasting = |strike: &&Recorded<Strike>| {
        strike.at + NOTICE_BOUND <= sample.value.began
            && sample.at <= strike.at + strike.value.lasts
    };
    let lasting = Vec::from_iter(timeline.strikes.iter().filter(is_lasting));
    let harm = lasting.first().and_then(|first| {
        let harm = lost_hosts(hosts, &lasting).or_else(|| failing_probe(timeline, sample))?;
        Some((first, harm))
    });
    report.count("judged-in-faults", harm.is_some().into());
    let Some((strike, harm)) = harm else { return };
    let (place, fault) = (sample.value.place(), strike.value.fault.name());
    match &sample.value.status {
        // A warning that was there before tells nothing of the fault.
        Ok(_) if sample.value.leftovers(&timeline.baseline).is_empty() => {
            let age = (sample.value.began - strike.at).as_secs();
            let message = format!(
                "status {place} said Healthy, or nothing new, {age} s into {fault}, while {harm}"
            );
            report.invalid("false-health", &[strike.index, sample.index], message);
        }
        Ok(_) => {}
        Err(error) => report.unknown(format!("status {place} failed during {fault}: {error}")),
    }
}

/// The harm that follows from these strikes, whatever the probes saw.
fn lost_hosts(hosts: &Requirements, strikes: &[&Recorded<Strike>]) -> Option<String> {
    let mut health = Health::new(hosts, Duration::ZERO);
    for Recorded { value: strike, .. } in strikes {
        if !strike.fault.disables_hosts() {
            continue;
        }
        if !health.affects_members(&strike.impact) {
            return Some("a node could start no pod".to_owned());
        }
        health.strike(strike.fault.name().to_owned(), strike.impact.clone());
        if !health.has_spare() {
            return Some("no master could be spared".to_owned());
        }
    }
    None
}

/// A probe that failed before the sample and after it, with no success between.
fn failing_probe(timeline: &Timeline, sample: &Recorded<Sample>) -> Option<String> {
    let began = sample.value.began;
    // The cause may be a later strike, which `status` need not have noticed yet.
    let is_recent = |one: &Recorded<Strike>| one.at <= sample.at && began < one.at + NOTICE_BOUND;
    if timeline.strikes.iter().any(is_recent) {
        return None;
    }
    let mut outages = timeline.outages.iter();
    let outage = outages.find(|one| one.during.contains(&began) && one.during.contains(&sample.at));
    outage.map(|one| one.error.clone())
}

/// The observer stops at the first clean reports, so the last one is clean or overdue.
fn check_after_faults(timeline: &Timeline, is_on_master: bool, report: &mut Report) {
    let Some(end) = timeline.faults_ended_at else {
        return report.unknown("the faults did not end");
    };
    let mut is_clean = false;
    for Recorded { index, value, .. } in &timeline.samples {
        if value.began < end || value.master.is_some() != is_on_master {
            continue;
        }
        report.count("judged-after-faults", 1);
        let (leftovers, age) = (value.leftovers(&timeline.baseline), value.began - end);
        is_clean = leftovers.is_empty();
        if is_clean {
            continue;
        }
        let longest = report.counts.entry("lingering-s".into()).or_default();
        *longest = age.as_secs().cast_signed().max(*longest);
        if age >= CLEAR_BOUND {
            let (place, age) = (value.place(), age.as_secs());
            for leftover in leftovers {
                let message = format!("{age} s after the faults, status {place} gave {leftover}");
                report.invalid("lingering-finding", &[*index], message);
            }
            return;
        }
    }
    if !is_clean {
        report.unknown("status was not seen to be clean after the faults");
    }
}

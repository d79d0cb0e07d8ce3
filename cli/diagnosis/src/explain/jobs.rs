//! Why a Job does not complete, and why a CronJob does not run.

use jiff::{SignedDuration, Timestamp};

use super::conditions::last_warning;
use super::facts::{Facts, Object, number, text, time};
use super::pods::{self, Delay};
use super::report::{CHECK_CONTROLLERS, Finding, Report, State};

/// A run is overdue this long after its time, which allows for a failover of the controller and for clock skew.
const START_GRACE: SignedDuration = SignedDuration::from_secs(60);

pub(super) fn job(facts: &Facts) -> Report {
    of_job(facts, &facts.subject)
}

pub(super) fn cron_job(facts: &Facts) -> Report {
    let cron = &facts.subject;
    let report = |state, summary: &str, findings| Report::new(cron, state, summary, findings);
    if cron.spec()["suspend"] == true {
        return suspended(cron);
    }
    let scheduled = time(&cron.status()["lastScheduleTime"]);
    let since = scheduled.or(cron.creation_time()).unwrap_or(facts.now);
    let next = match controllers::next_cron_time(
        text(&cron.spec()["schedule"]),
        cron.spec()["timeZone"].as_str(),
        since,
    ) {
        Ok(Some(next)) => next,
        Ok(None) => {
            return report(
                State::Stuck,
                "has a schedule that matches no date",
                Vec::new(),
            );
        }
        Err(error) => {
            return report(
                State::Unknown,
                "has a schedule that cannot be evaluated here",
                vec![Finding::new(cron, error)],
            );
        }
    };

    let mut jobs = Vec::from_iter(facts.dependents(cron).map(|(job, _)| job));
    jobs.sort_by_key(|job| std::cmp::Reverse(job.creation_time()));
    let runs = Vec::from_iter(jobs.iter().map(|job| (*job, of_job(facts, job))));
    let latest = |states: &[State]| runs.iter().find(|(_, run)| states.contains(&run.state));
    if let Some((job, run)) = latest(&[State::Stuck]) {
        return report(
            State::Stuck,
            &format!("has a stuck run, {job}"),
            run.findings.clone(),
        );
    }
    let active = latest(&[State::Progressing, State::Pending, State::Unknown]);
    if facts.now.duration_since(next) > START_GRACE {
        return overdue(facts, next, active.map(|(job, _)| *job));
    }
    // The history limits may have removed later runs.
    let succeeded = time(&cron.status()["lastSuccessfulTime"]);
    if let Some((job, run)) = latest(&[State::Healthy, State::Unhealthy])
        && run.state == State::Unhealthy
        && (succeeded.is_none() || job.creation_time() >= succeeded)
    {
        return report(
            State::Unhealthy,
            &format!("failed in its last finished run, {job}"),
            run.findings.clone(),
        );
    }
    if let Some((job, run)) = active {
        return report(
            run.state,
            &format!("has an unfinished run, {job}"),
            run.findings.clone(),
        );
    }
    let (state, summary) = match scheduled {
        None => (State::Pending, "has not run yet"),
        Some(_) if succeeded >= scheduled && facts.has_all("Job") => {
            (State::Healthy, "succeeded in its last run")
        }
        Some(_) => (State::Unknown, "has run, with an unknown result"),
    };
    report(
        state,
        &format!("{summary}; the next run is at {next}"),
        Vec::from_iter(last_warning(facts, cron)),
    )
}

fn overdue(facts: &Facts, due: Timestamp, active: Option<&Object>) -> Report {
    let cron = &facts.subject;
    let finding = match active.filter(|_| cron.spec()["concurrencyPolicy"] == "Forbid") {
        Some(job) => Finding::new(job, "has not finished, and the concurrencyPolicy is Forbid"),
        None => last_warning(facts, cron).unwrap_or_else(|| {
            Finding::new(cron, "no cause is reported; a run is skipped after startingDeadlineSeconds, or if the schedule changed since")
                .advise(CHECK_CONTROLLERS)
        }),
    };
    Report::new(
        cron,
        State::Stuck,
        &format!("has not started the run due at {due}"),
        vec![finding],
    )
}

fn of_job(facts: &Facts, job: &Object) -> Report {
    let count = |field: &str| number(&job.status()[field]);
    let report = |state, summary: &str, findings| {
        let (active, succeeded, failed) = (count("active"), count("succeeded"), count("failed"));
        let summary =
            format!("{summary}: {active} pods are active, {succeeded} succeeded, {failed} failed");
        Report::new(job, state, &summary, findings)
    };
    if job.holds("Complete").is_some() {
        return report(State::Healthy, "is complete", Vec::new());
    }
    let own = facts.dependents(job).map(|(pod, _)| pod);
    let own = own.filter(|pod| pod.is("", "Pod") && pod.status()["phase"] != "Succeeded");
    let (failed, live): (Vec<_>, Vec<_>) = own.partition(|pod| pod.status()["phase"] == "Failed");
    let failures = pods::findings(pods::delays(facts, failed));
    if let Some(condition) = job.holds("Failed").or_else(|| job.holds("FailureTarget")) {
        let findings = [vec![Finding::new(job, condition.to_string())], failures].concat();
        return report(State::Unhealthy, "has failed", findings);
    }
    if job.spec()["suspend"] == true {
        return suspended(job);
    }
    let is_idle = live.is_empty() && count("active") == 0;
    let mut delays = pods::delays(facts, live);
    if job.spec()["parallelism"] == 0 {
        delays.push(Delay::Blocked(Finding::new(job, "its parallelism is 0")));
    } else if let Some(warning) = last_warning(facts, job) {
        delays.push(if is_idle {
            Delay::Blocked(warning)
        } else {
            Delay::Transient(warning)
        });
    }
    let is_blocked = delays.iter().any(Delay::is_blocked);
    let mut findings = [pods::findings(delays), failures].concat();
    if is_blocked {
        report(State::Stuck, "is stuck", findings)
    } else if !facts.has_all("Pod") {
        report(
            State::Unknown,
            "has not finished, and the state of its pods is unknown",
            findings,
        )
    } else if !is_idle {
        report(State::Progressing, "is running", findings)
    } else if count("failed") > 0 {
        report(State::Stuck, "waits to retry after a failure", findings)
    } else {
        findings.push(match text(&job.spec()["managedBy"]) {
            "" | "kubernetes.io/job-controller" => {
                Finding::new(job, "waits for the Job controller").advise(CHECK_CONTROLLERS)
            }
            manager => Finding::new(job, format!("waits for its controller {manager}")),
        });
        report(State::Pending, "has no running pod", findings)
    }
}

fn suspended(object: &Object) -> Report {
    let resume = format!(
        r#"kubectl patch {} -p '{{"spec":{{"suspend":false}}}}'"#,
        object.arguments()
    );
    let finding = Finding::new(object, "spec.suspend is true").advise(resume);
    Report::new(object, State::Pending, "is suspended", vec![finding])
}

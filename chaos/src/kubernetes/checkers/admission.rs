//! K9: an object that was committed satisfies the admission policy. On Trireme that is the policy as of the revision
//! before; stock Kubernetes may apply any version of the last 30 s, but never none.

use std::collections::HashMap;
use std::time::Duration;

use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::log::{Change, ChangeKind, Log};
use crate::kubernetes::operation::Operation;
use crate::kubernetes::resource::CONFIG_MAPS;
use crate::kubernetes::workloads::admission::{CREATE, MINIMUM, POLICIES, RAISE, REJECTION};

/// How far the informers of stock Kubernetes may lag: the maximum backoff of a reflector.
const INFORMER_LAG: Duration = Duration::from_secs(30);

/// Checks the creates of the workload `admission`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K9 admission");
    evidence.require(&[CONFIG_MAPS, POLICIES], &mut report);
    report.count("admitted", 0);
    report.count("rejected", 0);
    let raised: Vec<&Operation> = evidence.calls(RAISE).collect();
    for create in evidence.calls(CREATE) {
        let value = argument(create);
        if create.is_ok() && value == 0 {
            let message = format!(
                "server {} admitted {}, which every version of the policy forbids",
                create.server, create.name
            );
            report.invalid("policy-bypassed", &[create.start, create.end], message);
        }
        if create
            .error
            .as_ref()
            .is_some_and(|error| error.contains(REJECTION))
        {
            report.count("rejected", 1);
            let sent = &raised[..raised.partition_point(|raise| raise.start < create.end)];
            if value >= sent.last().map_or(1, |raise| argument(raise)) {
                let message = format!(
                    "server {} rejected {}, which every version of the policy allows",
                    create.server, create.name
                );
                report.invalid("false-rejection", &[create.start, create.end], message);
            }
        }
    }
    let creates: HashMap<&str, &Operation> = evidence
        .calls(CREATE)
        .map(|create| (&*create.name, create))
        .collect();
    for log in &evidence.epochs {
        check_commits(evidence, log, &creates, &mut report);
    }
    if report.counts["admitted"] == 0 || report.counts["rejected"] == 0 {
        report.unknown("the policy did not both admit and reject objects");
    }
    report
}

fn argument(operation: &Operation) -> u64 {
    operation.call.args.as_u64().unwrap_or_default()
}

fn check_commits(
    evidence: &Evidence,
    log: &Log,
    creates: &HashMap<&str, &Operation>,
    report: &mut Report,
) {
    let mut policies: Vec<(&Change, u64)> = Vec::new();
    for change in log.of(&[CONFIG_MAPS, POLICIES]) {
        if change.resource == POLICIES.plural {
            let minimum = change.object["metadata"]["annotations"][MINIMUM].as_str();
            let minimum = minimum
                .and_then(|text| text.parse().ok())
                .filter(|_| change.name == evidence.setup.namespace);
            policies.extend(minimum.map(|minimum| (change, minimum)));
            continue;
        }
        let is_judged = change.kind == ChangeKind::Added && log.is_exact(change.revision);
        let Some(create) = creates.get(&*change.name).filter(|_| is_judged) else {
            continue;
        };
        let oldest = match evidence.is_trireme {
            true => policies.len().checked_sub(1),
            false => {
                let horizon = create
                    .start_ns
                    .saturating_sub(INFORMER_LAG.as_nanos() as u64);
                policies
                    .iter()
                    .rposition(|(policy, _)| policy.time_ns < horizon)
            }
        };
        let applicable = oldest.and_then(|oldest| {
            policies[oldest..]
                .iter()
                .min_by_key(|(_, minimum)| *minimum)
        });
        let (value, minimum) = (
            argument(create),
            applicable.map_or(1, |(_, minimum)| *minimum),
        );
        if value >= minimum {
            report.count("admitted", 1);
        } else if value > 0 || !create.is_ok() {
            let message = format!(
                "server {} committed {} with the value {value} at revision {}, when the policy required {minimum}",
                create.server, change.name, change.revision
            );
            report.invalid("policy-bypassed", &[create.start, create.end], message);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::{Canned, NAMESPACE};
    use crate::kubernetes::request::{Reply, Request, Verb};
    use crate::kubernetes::workloads::admission::NAME;
    use crate::kubernetes::workloads::config_maps::config_map;

    fn create(name: &str, value: u64) -> Request {
        Request::create(CONFIG_MAPS, NAMESPACE, config_map(NAME, name, value)).args(value.into())
    }

    /// The minimum rises to 2. After `age` seconds one value is committed and one rejected.
    fn judge(is_trireme: bool, age: u64, committed: u64, rejected: u64) -> Report {
        let mut canned = Canned::new();
        for minimum in [1, 2] {
            let policy = json!({"metadata": {"name": NAMESPACE, "annotations": {MINIMUM: minimum.to_string()}}});
            let revision = canned.put(POLICIES, policy);
            canned.ok(
                RAISE,
                &Request::raw("policy").args(minimum.into()),
                revision,
                Value::Null,
            );
        }
        canned.advance(Duration::from_secs(age));
        canned.info(CREATE, &create("a", committed));
        canned.put(CONFIG_MAPS, config_map(NAME, "a", committed));
        let process = canned.begin(CREATE, &create("b", rejected));
        let reply = Reply::answered(Verb::Create, 422, json!({"message": REJECTION}));
        canned.end(&process, CREATE, &reply, Value::Null);
        let mut evidence = canned.evidence();
        evidence.is_trireme = is_trireme;
        check(&evidence)
    }

    #[test]
    fn trireme_must_apply_the_current_policy() {
        assert_eq!(judge(true, 0, 2, 1).verdict, Verdict::Valid);
        assert!(judge(true, 0, 1, 1).has("policy-bypassed"));
        assert!(judge(true, 0, 2, 2).has("false-rejection"));
    }

    #[test]
    fn stock_kubernetes_may_apply_a_recent_policy_but_not_none() {
        assert_eq!(judge(false, 5, 1, 1).verdict, Verdict::Valid);
        assert!(judge(false, 31, 1, 1).has("policy-bypassed"));
        assert!(judge(false, 5, 0, 1).has("policy-bypassed"));
    }

    #[test]
    fn an_acknowledged_bypass_is_found_without_the_log() {
        let mut canned = Canned::new();
        canned.ok(CREATE, &create("a", 0), 999, Value::Null);
        assert!(check(&canned.evidence()).has("policy-bypassed"));
        assert_eq!(check(&Canned::new().evidence()).verdict, Verdict::Unknown);
    }
}

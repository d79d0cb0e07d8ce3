//! K14: a server allows nothing with a grant once it has seen the revocation and the grant's bound has passed.
//!
//! A server has seen a revocation when it has answered a consistent read that began after the acknowledgement. Until
//! then it may be cut off from the store, and authorizes from its cache; those requests are counted as `cut-off`.

use std::collections::HashMap;

use serde::Deserialize as _;

use crate::checkers::Report;
use crate::kubernetes::evidence::Evidence;
use crate::kubernetes::operation::Operation;
use crate::kubernetes::workloads::revocation::{Grant, REVOKE, SYNC, USE};
use crate::kubernetes::workloads::{append, durability, skew};

/// Checks the workload `revocation`.
pub fn check(evidence: &Evidence) -> Report {
    let mut report = Report::new("K14 revocation");
    report.count("denied", 0);
    let mut revoked: HashMap<Grant, &Operation> = HashMap::new();
    for revoke in evidence
        .calls(REVOKE)
        .filter(|revoke| revoke.is_ok() || revoke.code == Some(404))
    {
        revoked.extend(Grant::deserialize(&revoke.call.args).ok().zip(Some(revoke)));
    }
    report.count("revocations", revoked.len() as i64);
    let mut consistent_reads: HashMap<usize, Vec<&Operation>> = HashMap::new();
    for read in &evidence.operations {
        let is_consistent =
            [SYNC, USE, append::READ, durability::READ, skew::READ].contains(&&*read.f);
        if is_consistent && read.call.verb.is_read() && read.is_ok() {
            consistent_reads.entry(read.server).or_default().push(read);
        }
    }
    for attempt in evidence.calls(USE) {
        let Ok(grant) = Grant::deserialize(&attempt.call.args) else {
            report.unknown(format!("record {} is malformed", attempt.start));
            continue;
        };
        // A restore may undo a revocation.
        let is_earlier = |revoke: &&&Operation| {
            revoke.end < attempt.start && revoke.epoch.is_some() && revoke.epoch == attempt.epoch
        };
        let Some(revoke) = revoked.get(&grant).filter(is_earlier) else {
            continue;
        };
        report.count("denied", matches!(attempt.code, Some(401 | 403)).into());
        let bound = grant.revocation.bound(evidence.is_trireme);
        let is_beyond_bound = |since: &Operation| {
            since.end < attempt.start && since.end_ns + bound.as_nanos() as u64 <= attempt.start_ns
        };
        if !attempt.is_ok() || !is_beyond_bound(revoke) {
            continue;
        }
        let reads = consistent_reads
            .get(&attempt.server)
            .map_or(&[][..], Vec::as_slice);
        let later = &reads[reads.partition_point(|read| read.start < revoke.end)..];
        match later
            .iter()
            .take_while(|read| read.start < attempt.start)
            .find(|read| is_beyond_bound(read))
        {
            Some(read) => {
                let message = format!(
                    "server {} allowed a request of {} after it had seen the deletion of its {:?}; the bound is {} s",
                    attempt.server,
                    grant.name,
                    grant.revocation,
                    bound.as_secs()
                );
                report.invalid(
                    "allowed-after-revocation",
                    &[revoke.end, read.end, attempt.start, attempt.end],
                    message,
                );
            }
            None => report.count("cut-off", 1),
        }
    }
    if report.counts["denied"] == 0 {
        report.unknown("no request was denied after a revocation");
    }
    report
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::checkers::Verdict;
    use crate::kubernetes::canned::Canned;
    use crate::kubernetes::request::Request;
    use crate::kubernetes::workloads::revocation::Revocation;

    /// Server 0 sees a revocation and, after `seconds` and the steps, a request is allowed.
    fn judge(revocation: Revocation, seconds: u64, steps: impl FnOnce(&mut Canned)) -> Report {
        let mut canned = Canned::new();
        let request = Request::raw("object").args(json!(Grant {
            name: "a".into(),
            revocation
        }));
        canned.ok(USE, &request, 1, Value::Null);
        canned.ok(REVOKE, &request, 2, Value::Null);
        canned.ok(SYNC, &Request::raw("object"), 1, Value::Null);
        canned.fail(USE, &request, 403);
        canned.advance(Duration::from_secs(seconds));
        steps(&mut canned);
        canned.ok(USE, &request, 1, Value::Null);
        check(&canned.evidence())
    }

    #[test]
    fn access_beyond_the_bound_is_found() {
        assert!(judge(Revocation::RoleBinding, 0, |_| {}).has("allowed-after-revocation"));
        assert!(judge(Revocation::BoundSecret, 12, |_| {}).has("allowed-after-revocation"));
    }

    #[test]
    fn a_cached_token_a_restore_and_a_server_that_is_cut_off_are_valid() {
        assert_eq!(
            judge(Revocation::ServiceAccount, 9, |_| {}).verdict,
            Verdict::Valid
        );
        assert_eq!(
            judge(Revocation::RoleBinding, 60, Canned::restore).verdict,
            Verdict::Valid
        );
        let report = judge(Revocation::RoleBinding, 60, |canned| canned.server = 1);
        assert_eq!(
            (report.verdict, report.counts["cut-off"]),
            (Verdict::Valid, 1)
        );
    }

    #[test]
    fn a_run_without_a_denial_is_unknown() {
        assert_eq!(check(&Canned::new().evidence()).verdict, Verdict::Unknown);
    }
}

//! A member's answer to etcd's Status.

use super::Member;
use crate::error::Error;
use crate::pb::etcdserverpb::{AlarmMember, AlarmType, DowngradeInfo, StatusResponse};

/// The version that clients are told: that of the API spoken. kubeadm and kube-apiserver compare
/// it with what they need (3.5.24 and 3.5.13 today).
pub const ETCD_VERSION: &str = "3.7.1";
/// The cluster version: minor versions only count.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// The error in the status of a member whose leader commits nothing. It may still serve linearizable reads.
pub const STALLED: &str = "stalled: entries wait and none commits: check the members' disks, and their links for a wrong MTU";

/// The member's own view of itself and its cluster.
pub(crate) fn status(member: &Member) -> StatusResponse {
    let sizes = member.mvcc().sizes();
    let leader = member.leader();
    let no_leader = leader.is_none().then(|| Error::NoLeader.to_string());
    let consensus = member.consensus();
    let is_stalled = consensus.is_stalled() && consensus.log_summary().hears_quorum;
    let alarms = member.mvcc().alarms();
    StatusResponse {
        header: Some(member.header()),
        version: ETCD_VERSION.to_owned(),
        db_size: sizes.disk_bytes as i64,
        leader: leader.unwrap_or(0),
        raft_index: member.committed_index(),
        raft_term: member.term(),
        raft_applied_index: member.applied_index(),
        errors: no_leader
            .into_iter()
            .chain(is_stalled.then(|| STALLED.to_owned()))
            .chain(alarms.iter().map(alarm_text))
            .chain(member.problems())
            .chain(member.impairment_report())
            .collect(),
        db_size_in_use: sizes.live_bytes as i64,
        is_learner: member.is_learner(),
        storage_version: CLUSTER_VERSION.to_owned(),
        db_size_quota: sizes.quota_bytes as i64,
        downgrade_info: Some(DowngradeInfo::default()),
    }
}

/// An alarm as Go's protobuf library prints it, which is how etcd reports it.
pub(crate) fn alarm_text(alarm: &AlarmMember) -> String {
    format!("memberID:{} alarm:{} ", alarm.member_id, alarm_name(alarm))
}

/// Such as `NOSPACE`.
pub(crate) fn alarm_name(alarm: &AlarmMember) -> &'static str {
    AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |kind| kind.as_str_name())
}

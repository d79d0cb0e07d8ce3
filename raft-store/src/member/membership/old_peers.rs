//! Keeps this release from running beside a member that is older than 0.3.0.
//!
//! A peer that does not respond cannot be checked, and the start goes on: after all members were stopped, one of them
//! must start first. `monitor` reports an old member that returns later.

use std::collections::BTreeSet;

use futures::future::{BoxFuture, join_all};
use seams::Seams;

use super::record;
use crate::consensus::transport::peers::Peers;
use crate::member::config::{Config, Start};
use crate::member::health::monitor;
use crate::member::{Identity, Member, StartError, start};
use crate::pb::peer::DescribeReply;
use crate::release::PREVIOUS;
use crate::rpc::tls::ClientTls;

impl Member {
    /// Fails if a peer responds that is older than 0.3.0. It writes nothing. [`Member::start`] does this too, so it is
    /// for a caller that writes files of its own before that.
    pub fn check_peer_releases<'a>(
        config: &'a Config,
        seams: &'a Seams,
    ) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(check_before_start(config, seams))
    }
}

async fn check_before_start(config: &Config, seams: &Seams) -> Result<(), StartError> {
    let disk = seams.disk.as_ref();
    let identity = match (Identity::load(disk, &config.data_dir)?, &config.start) {
        // No older release runs at such a level.
        (Some(identity), _) if identity.format >= PREVIOUS => return Ok(()),
        (Some(identity), _) => identity,
        (None, Start::New { members, token }) => Identity::founding(&config.name, members, token)?,
        // `joining` checks the cluster that responds.
        (None, Start::Join { .. }) => return Ok(()),
    };
    let files = config.peer_tls.as_ref().map(|tls| tls.client.clone());
    let tls = files
        .map(|files| ClientTls::load(files, disk))
        .transpose()?;
    let peers = Peers::new(identity.cluster_id, start::dialer(seams, tls));
    let known = BTreeSet::from_iter(record::known_peer_urls(config, &identity, disk));
    let replies = check_at(&peers, identity.cluster_id, &known).await?;
    // The member record may be missing or out of date.
    let mut named = BTreeSet::from_iter(replies.iter().flat_map(other_peer_urls));
    named.retain(|url| !known.contains(url) && !config.advertise_peer.contains(url));
    check_at(&peers, identity.cluster_id, &named).await?;
    Ok(())
}

/// Fails if the sender of `reply`, or another member of its cluster, is too old.
pub(in crate::member) async fn check_cluster(
    peers: &Peers,
    reply: &DescribeReply,
) -> Result<(), StartError> {
    check(reply.cluster_id, reply)?;
    check_at(peers, reply.cluster_id, &other_peer_urls(reply).collect()).await?;
    Ok(())
}

/// Returns the replies of the members of `cluster` among `urls`.
async fn check_at(
    peers: &Peers,
    cluster: u64,
    urls: &BTreeSet<String>,
) -> Result<Vec<DescribeReply>, StartError> {
    let probes = urls
        .iter()
        .map(|url| monitor::describe_at(peers, std::slice::from_ref(url)));
    let mut replies = Vec::from_iter(join_all(probes).await.into_iter().flatten());
    replies.retain(|reply| reply.cluster_id == cluster);
    replies.iter().try_for_each(|reply| check(cluster, reply))?;
    Ok(replies)
}

fn other_peer_urls(reply: &DescribeReply) -> impl Iterator<Item = String> {
    let others = reply.members.iter().filter(|one| one.id != reply.member_id);
    others.flat_map(|one| one.peer_ur_ls.clone())
}

/// Fails if `reply` comes from a member of `cluster` that is too old.
pub(in crate::member) fn check(cluster: u64, reply: &DescribeReply) -> Result<(), StartError> {
    // Every description has had this field since 0.3.0.
    if reply.cluster_id != cluster || reply.log.is_some() {
        return Ok(());
    }
    let sender = reply.members.iter().find(|one| one.id == reply.member_id);
    let name = sender
        .map(|one| one.name.clone())
        .filter(|name| !name.is_empty());
    let name = name.unwrap_or_else(|| format!("{:x}", reply.member_id));
    Err(StartError::Cluster(too_old(&name)))
}

/// The error message about a member that is too old.
pub(in crate::member) fn too_old(member: &str) -> String {
    format!(
        "member {member} runs a release older than 0.3.0, and this release cannot run beside it. Upgrade all \
         masters to 0.3.0 first, or stop all masters and upgrade them together"
    )
}

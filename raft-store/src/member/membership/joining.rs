//! How a member with an empty directory comes by its identity: it founds a cluster with others, or
//! asks a running one to be added.

use std::time::Duration;

use seams::Rng;
use tokio::time::{sleep, timeout};

use super::identity::{FORMAT, Identity};
use super::{advice, old_peers, record};
use crate::consensus::transport::peers::{Client, Dial, Peers};
use crate::error::Error;
use crate::lineage::Lineage;
use crate::member::StartError;
use crate::member::config::{Config, Start};
use crate::pb::etcdserverpb::MemberAddRequest;
use crate::pb::peer::{DescribeReply, DescribeRequest, MemberChange, member_change::Change};
use crate::release::{self, Release, Subject};

/// How long a joining member keeps asking to be added.
const JOIN_PATIENCE: Duration = Duration::from_secs(60);
/// Between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(500);

/// The identity and the lineage of a member that has none yet. It joins none of its `former_clusters`.
/// `recorded_id` is the ID in its [`record`].
pub(in crate::member) async fn new_identity(
    config: &Config,
    former_clusters: &[u64],
    recorded_id: Option<u64>,
    rng: &dyn Rng,
    dial: &Dial,
) -> Result<(Identity, Lineage), StartError> {
    match &config.start {
        Start::New { members, token } => {
            let identity = Identity::founding(&config.name, members, token)?;
            Ok((identity, Lineage::default()))
        }
        Start::Join { peers, learner } => {
            let limit = config.join_limit.as_ref();
            let add = MemberChange {
                change: Some(Change::Add(MemberAddRequest {
                    peer_ur_ls: config.advertise_peer.clone(),
                    is_learner: *learner,
                })),
                request: rng.next_u64().max(1),
                name: config.name.clone(),
                again: false,
                newest_level: limit.map_or(release::NEWEST, |(level, _)| *level),
                arbiter: None,
            };
            let joined = join(config, former_clusters, peers, &add, dial).await;
            joined.map_err(|refusal| match refusal {
                Refusal::Final(reason) => StartError::Cluster(reason),
                Refusal::Level(reason) => {
                    StartError::Config(limit.map_or(reason, |(_, message)| message.clone()))
                }
                Refusal::UrlsTaken(holder) => {
                    urls_taken(config, recorded_id.filter(|id| Some(*id) == holder))
                }
                // A member that follows a restore has set its data aside on purpose.
                Refusal::Passing(last) => timed_out(
                    config,
                    &last,
                    recorded_id.is_some() && former_clusters.is_empty(),
                ),
            })
        }
    }
}

/// Asks a running cluster to add this member, and learns its identity from the answer. Returns a passing refusal only
/// after [`JOIN_PATIENCE`].
async fn join(
    config: &Config,
    former_clusters: &[u64],
    peers: &[String],
    add: &MemberChange,
    dial: &Dial,
) -> Result<(Identity, Lineage), Refusal> {
    let mut last = "no peer URL was given".to_owned();
    let asking = timeout(JOIN_PATIENCE, async {
        loop {
            for url in peers {
                match ask_to_join(config, former_clusters, url, add, dial).await {
                    Err(Refusal::Passing(reason)) => last = format!("{url}: {reason}"),
                    answer => return answer,
                }
            }
            sleep(PAUSE).await;
        }
    });
    let answer = asking.await;
    answer.unwrap_or(Err(Refusal::Passing(last)))
}

enum Refusal {
    Passing(String),
    Final(String),
    /// The cluster is above the announced format level.
    Level(String),
    /// A member that has run has this one's peer URLs. Its ID is known if it has exactly those.
    UrlsTaken(Option<u64>),
}

fn timed_out(config: &Config, last_answer: &str, is_data_missing: bool) -> StartError {
    let mut reason =
        format!("could not join the cluster within {JOIN_PATIENCE:?}; last answer: {last_answer}");
    if is_data_missing {
        reason = format!("{reason}. Note that {}", record::data_is_missing(config));
    }
    StartError::Cluster(reason)
}

/// `own_id` is the holder's ID if the holder is this member, whose data is then missing.
fn urls_taken(config: &Config, own_id: Option<u64>) -> StartError {
    match own_id {
        Some(id) => StartError::Directory(format!(
            "{}. If it was lost, {}",
            record::data_is_missing(config),
            advice::replace(id, &config.data_dir)
        )),
        None => StartError::Cluster(format!(
            "another member has the peer URLs {:?}: remove it first if this member replaces it",
            config.advertise_peer
        )),
    }
}

/// Asks the cluster at one URL. The change is the same in every attempt, so that one that was
/// carried out although its answer was lost is found again.
async fn ask_to_join(
    config: &Config,
    former_clusters: &[u64],
    url: &str,
    add: &MemberChange,
    dial: &Dial,
) -> Result<(Identity, Lineage), Refusal> {
    let passing = |error: tonic::Status| Refusal::Passing(error.message().to_owned());
    let anyone = Peers::new(0, dial.clone());
    let mut client = anyone.client_of_urls(None, &[url.to_owned()]);
    let described = client.describe(DescribeRequest::default()).await;
    let described = described.map_err(passing)?;
    // A new cluster may have its format level only in its members' directories.
    let peer = release::attached::<Release>(described.metadata());
    let format = peer.map_or(FORMAT, |peer| peer.directory_level);
    let described = described.into_inner();
    if former_clusters.contains(&described.cluster_id) {
        return Err(Refusal::Passing("it has not followed the restore".into()));
    }
    release::check_readable(Subject::Cluster, format)
        .map_err(|error| Refusal::Final(error.to_string()))?;
    if format < release::PREVIOUS {
        old_peers::check_cluster(&anyone, &described)
            .await
            .map_err(|error| Refusal::Final(error.to_string()))?;
    }
    let identity = |member_id| Identity {
        format,
        cluster_id: described.cluster_id,
        member_id,
        name: config.name.clone(),
        has_log: false,
        founders: Vec::new(),
        retired: None,
    };
    let joined = |member_id| (identity(member_id), Lineage::inherited(&described));
    if let Some(id) = own(config, &described) {
        return confirm(client, described.cluster_id, id).await.map(joined);
    }
    let leader = described
        .members
        .iter()
        .find(|member| member.id == described.leader)
        .ok_or_else(|| Refusal::Passing(Error::NoLeader.to_string()))?;
    let mut leader = anyone.client_of_urls(None, &leader.peer_ur_ls);
    let mut add = add.clone();
    // The leader of such a cluster may not know that this level lacks the one below it.
    if add.newest_level == release::CONFINED && format < release::CONFINED {
        add.newest_level = release::OLDEST;
    }
    let refused = match leader.change_members(add).await {
        Ok(reply) => return Ok(joined(reply.into_inner().id)),
        Err(status) => crate::rpc::status::error(&status),
    };
    match refused {
        Error::PeerUrlExists => {
            // The member that was asked first may not have known yet what the leader knows: an
            // earlier process here may have been added.
            let again = leader.describe(DescribeRequest::default()).await;
            let again = again.map_err(passing)?.into_inner();
            match own(config, &again).filter(|_| again.cluster_id == described.cluster_id) {
                Some(id) => confirm(leader, described.cluster_id, id).await.map(joined),
                None => {
                    let mut members = again.members.iter();
                    let holder = members.find(|member| member.peer_ur_ls == config.advertise_peer);
                    Err(Refusal::UrlsTaken(holder.map(|member| member.id)))
                }
            }
        }
        Error::MemberNameExists => Err(Refusal::Final(namesake(&config.name))),
        Error::MemberBadUrls => Err(Refusal::Final(refused.to_string())),
        Error::InvalidArgument(_) => Err(Refusal::Level(refused.to_string())),
        refused => Err(Refusal::Passing(refused.to_string())),
    }
}

/// Returns `id` if the entry that added it is committed. A description also lists members whose entry the next leader
/// may drop, and a member with such an ID would conclude that it was removed.
async fn confirm(mut peer: Client, cluster: u64, id: u64) -> Result<u64, Refusal> {
    let request = DescribeRequest {
        confirmed_for: cluster,
        ..DescribeRequest::default()
    };
    let reply = peer.describe(request).await;
    let reply = reply.map_err(|status| Refusal::Passing(status.message().to_owned()))?;
    match reply.get_ref().members.iter().any(|member| member.id == id) {
        true => Ok(id),
        false => Err(Refusal::Passing(
            "the addition of this member is not committed".into(),
        )),
    }
}

/// Why a member is kept away whose name another one has, and what to do.
pub(in crate::member) fn namesake(name: &str) -> String {
    format!(
        "another member named {name} runs in this cluster: give this one a name of its own, or stop \
         the other one if this is to replace it"
    )
}

/// The ID of this member, if an earlier attempt to join was carried out: a member with its URLs
/// that never started.
fn own(config: &Config, described: &DescribeReply) -> Option<u64> {
    let mut members = described.members.iter();
    let own =
        members.find(|member| member.peer_ur_ls == config.advertise_peer && member.name.is_empty());
    own.map(|member| member.id)
}

//! The cluster's format level and the release of each member, asked live: a stored record would outlast a rollback.
//! [`api_servers`] has the minors that the API servers announce.

mod api_servers;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use api::minor::Minor;
use futures::future::join_all;
use raft_store::release::{self, CONFINED, NEWEST, PREVIOUS, Release};
use serde_json::{Value, json};

pub(crate) use self::api_servers::{ApiServers, Candidates};
use services::store_key;

use crate::base::client::Client;
use crate::base::output::chain;

/// A healthy member may be late for one.
const ROLL_CALLS: usize = 3;

/// The state of an upgrade.
pub(crate) struct Survey {
    pub(crate) level: u32,
    pub(crate) members: Vec<MemberRelease>,
    api_servers: Result<ApiServers>,
    /// Empty once the upgrade is finalized.
    candidates: Result<Candidates>,
}

/// One member, voter or not.
pub(crate) struct MemberRelease {
    pub(crate) id: u64,
    pub(crate) name: String,
    /// `None` if the member is unreachable.
    pub(crate) release: Option<Release>,
}

/// Asks the members at these endpoints for their own releases and their peers'. A member may appear several times.
pub(crate) async fn releases<'a>(
    client: &Client,
    endpoints: impl Iterator<Item = &'a String>,
) -> Vec<Release> {
    let asked = endpoints.map(async |endpoint| {
        let one = client.of_one(endpoint).ok()?.impatient().ok()?;
        one.store.releases().await.ok()
    });
    let answers = join_all(asked).await;
    answers.into_iter().flatten().flatten().collect()
}

/// The releases of the members that a rollout can rely on: they acknowledge entries and report no fault.
pub(crate) async fn available(client: &Client) -> Result<Vec<Release>> {
    let members = Survey::take(client).await?.members.into_iter();
    let mut releases = Vec::from_iter(members.filter_map(|member| member.release));
    let mut missing = BTreeSet::from_iter(releases.iter().map(|one| one.member));
    for _ in 0..ROLL_CALLS {
        let healthy = client.store.healthy_members().await;
        let healthy = healthy.context("cannot tell which members are healthy")?;
        missing.retain(|id| healthy.as_ref().is_some_and(|ids| !ids.contains(id)));
        if missing.is_empty() {
            break;
        }
    }
    releases.retain(|one| !missing.contains(&one.member));
    ensure!(
        !releases.is_empty(),
        "no member is healthy: see `trireme status`"
    );
    Ok(releases)
}

/// The oldest minor at which `finalize` can raise this level.
pub(crate) fn lowest_target(level: u32) -> Minor {
    if level < Minor::NEWEST.first_level() {
        Minor::OLDEST
    } else {
        Minor::NEWEST
    }
}

/// The RELEASE column.
pub(crate) fn release_text(release: &Release) -> String {
    let version = release.version.as_deref();
    version.unwrap_or("older (not reported)").to_string()
}

impl MemberRelease {
    pub(crate) fn release_text(&self) -> String {
        let release = self.release.as_ref();
        release.map_or("unreachable".to_string(), release_text)
    }

    fn label(&self) -> String {
        match self.name.as_str() {
            "" => format!("member {:016x}", self.id),
            name => name.to_string(),
        }
    }
}

impl Survey {
    /// Needs a quorum.
    pub(crate) async fn take(client: &Client) -> Result<Survey> {
        let mut members = client.members().await?;
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let urls = members.iter().filter_map(|one| one.client_ur_ls.first());
        let (key, releases, api_servers) = tokio::join!(
            store_key::read(&client.store, release::KEY),
            releases(client, urls),
            ApiServers::read(&client.store)
        );
        let key = key.context("cannot tell the state of the upgrade")?;
        let level = release::level_in(key.as_slice())?;
        let candidates = match level < NEWEST {
            true => Candidates::read(client).await,
            false => Ok(Candidates::default()),
        };
        let marked = release::marked_level(members.iter().map(|member| member.id), &releases);
        let members = members.iter().map(|member| MemberRelease {
            id: member.id,
            name: member.name.clone(),
            release: releases.iter().find(|one| one.member == member.id).cloned(),
        });
        let mut survey = Survey {
            level,
            members: members.collect(),
            api_servers,
            candidates,
        };
        // A new store has its level only in its directories, but API servers follow the key alone.
        if key.is_none() && survey.minor().is_none() {
            survey.level = marked;
        }
        Ok(survey)
    }

    /// The Kubernetes minor; `None` if the store has no API server of Trireme.
    pub(crate) fn minor(&self) -> Option<Minor> {
        let is_served = self
            .api_servers
            .as_ref()
            .is_ok_and(ApiServers::follow_level);
        (is_served && self.level <= NEWEST).then(|| Minor::of_level(self.level))
    }

    /// The minor, for people.
    pub(crate) fn served(&self) -> Option<String> {
        Some(match self.minor()? {
            minor if minor == Minor::NEWEST => format!("The cluster serves Kubernetes {minor}."),
            minor => format!(
                "The cluster serves Kubernetes {minor}; `trireme upgrade finalize` switches to {}.",
                Minor::NEWEST
            ),
        })
    }

    /// Whether the level concerns only the API servers. The first release of Trireme reports no version either, but
    /// the Leases of its masters give it away.
    fn is_on_etcd(&self) -> bool {
        let mut releases = self
            .members
            .iter()
            .filter_map(|member| member.release.as_ref());
        self.minor().is_some() && releases.all(|release| release.version.is_none())
    }

    /// The reasons why the level cannot be raised now.
    pub(crate) fn blockers(&self) -> Vec<String> {
        let mut blockers = self.member_blockers();
        match (&self.api_servers, &self.candidates) {
            _ if self.level >= NEWEST => {}
            (Ok(servers), Ok(candidates)) => {
                // A member that is down or too old needs no second line.
                if blockers.is_empty() {
                    blockers = servers.missing(servers.masters(candidates), &[]);
                }
                blockers.extend(servers.blockers(&[], lowest_target(self.level)));
            }
            (Err(error), _) | (_, Err(error)) => blockers.push(chain(error)),
        }
        blockers
    }

    /// Those that concern the store's members.
    pub(crate) fn member_blockers(&self) -> Vec<String> {
        let blocker = |member: &MemberRelease| match &member.release {
            None => Some(format!(
                "{} is unreachable: start it, or remove it with `trireme member remove` if it is gone for good",
                member.label()
            )),
            Some(release) if release.newest_level < NEWEST && !self.is_on_etcd() => Some(format!(
                "{} runs an older release: upgrade it",
                member.label()
            )),
            Some(_) => None,
        };
        let members = self.members.iter().filter(|_| self.level < NEWEST);
        members.filter_map(blocker).collect()
    }

    /// The members whose data directories are not known to be marked with the cluster's level.
    pub(crate) fn unmarked(&self) -> Vec<String> {
        let is_marked =
            |release: &Release| release.directory_level >= self.level || self.is_on_etcd();
        let members = self.members.iter();
        let unmarked = members.filter(|member| !member.release.as_ref().is_some_and(is_marked));
        unmarked.map(MemberRelease::label).collect()
    }

    /// A line for each member that runs a release too old for the cluster.
    pub(crate) fn troubles(&self) -> Vec<String> {
        let is_old = |release: &Release| release.newest_level < self.level && !self.is_on_etcd();
        let members = self.members.iter();
        let old = members.filter(|member| member.release.as_ref().is_some_and(is_old));
        old.map(|member| {
            let (name, level) = (member.label(), self.level);
            format!("{name} does not read the cluster's format level {level}: upgrade it")
        })
        .collect()
    }

    fn can_finalize(&self) -> bool {
        self.level < NEWEST && self.blockers().is_empty()
    }

    /// The level, for scripts.
    pub(crate) fn summary(&self) -> Value {
        let minor = self.minor().map(|minor| minor.to_string());
        json!({ "formatLevel": self.level, "kubernetes": minor, "canFinalize": self.can_finalize() })
    }

    /// The level and the next step, for people.
    pub(crate) fn verdict(&self) -> String {
        let level = self.level;
        let mut releases = self.members.iter().filter_map(|one| one.release.as_ref());
        let is_marked = releases.any(|release| release.directory_level > PREVIOUS);
        let head = match (level >= NEWEST, self.can_finalize()) {
            (true, _) => "it is finalized.",
            (false, true) if level >= CONFINED => "it is finalized, but for the Kubernetes minor.",
            (false, false) if level >= CONFINED => {
                "it is finalized, but for the Kubernetes minor, which cannot be switched yet:"
            }
            (false, true) if is_marked => "run `trireme upgrade finalize` to raise it.",
            (false, false) if is_marked => "it cannot be raised yet:",
            (false, true) => {
                "all members are upgraded. They can return to the previous release until you run `trireme upgrade finalize`."
            }
            (false, false) => {
                "members can return to the previous release. The upgrade cannot be finalized yet:"
            }
        };
        let details = self.blockers().into_iter().chain(self.troubles());
        let details: String = details.map(|line| format!("\n  {line}")).collect();
        format!("The format level is {level}: {head}{details}")
    }
}

#[cfg(test)]
mod tests {
    use raft_store::release::OLDEST;

    use super::*;

    /// Members a, b, ... with the levels that they read and have marked.
    fn survey(level: u32, members: &[Option<(u32, u32)>]) -> Survey {
        let members = (1..).zip('a'..).zip(members).map(|((id, name), levels)| {
            let release = levels.map(|levels| {
                let mut release = Release::unreported(id);
                (release.newest_level, release.directory_level) = levels;
                release
            });
            let name = name.to_string();
            MemberRelease { id, name, release }
        });
        let members = members.collect();
        Survey {
            level,
            members,
            api_servers: Ok(ApiServers::default()),
            candidates: Ok(Candidates::default()),
        }
    }

    #[test]
    fn old_and_unreachable_members_block_finalizing() {
        let (new, old) = (Some((NEWEST, OLDEST)), Some((OLDEST, OLDEST)));
        let mixed = survey(OLDEST, &[new, old, None]);
        let blockers = mixed.blockers();
        assert_eq!(blockers.len(), 2);
        assert!(blockers[0].starts_with("b runs an older release"));
        assert!(blockers[1].starts_with("c is unreachable"));
        assert!(!mixed.can_finalize() && mixed.troubles().is_empty());
        assert!(survey(OLDEST, &[new, new]).can_finalize());
    }

    #[test]
    fn a_rollback_is_not_promised_beside_a_newer_data_directory() {
        let verdict = |marked| survey(OLDEST, &[Some((NEWEST, marked)), None]).verdict();
        assert!(verdict(OLDEST).contains("can return"));
        assert!(!verdict(NEWEST).contains("can return"));
    }

    #[test]
    fn only_a_master_needs_a_lease_for_finalizing() {
        for are_masters in [true, false] {
            let mut upgraded = survey(OLDEST, &[Some((NEWEST, OLDEST))]);
            let names = vec!["a".to_string()];
            upgraded.candidates = Ok(Candidates { names, are_masters });
            assert_eq!(upgraded.can_finalize(), !are_masters);
        }
    }

    #[test]
    fn a_finalized_cluster_reports_old_and_unmarked_members() {
        let levels = [(NEWEST, NEWEST), (NEWEST, OLDEST), (OLDEST, OLDEST)];
        let finalized = survey(NEWEST, &levels.map(Some));
        assert!(!finalized.can_finalize() && finalized.blockers().is_empty());
        assert_eq!(finalized.unmarked(), ["b", "c"]);
        assert_eq!(finalized.troubles().len(), 1);
        assert!(finalized.verdict().contains("\n  c does not read"));
    }
}

//! Fencing's inputs from a master: its settings, and a view of the store.

use std::collections::BTreeSet;

use async_trait::async_trait;
use deploy::config::MachinesConfig;
use deploy::config::values::Url;
use machines::fencing::{self, Policy, StoreView};
use raft_store::member::Member;
use upgrader::Machine;

pub(super) fn config(settings: &MachinesConfig, member: &Member) -> fencing::Config {
    let policy = Policy {
        is_enabled: settings.fencing,
        delay: settings.fencing_delay.0,
        long_delay: Policy::LONG_DELAY.max(settings.fencing_delay.0),
        budget: settings.fencing_budget,
        budget_window: Policy::BUDGET_WINDOW,
        max_silent: settings.fencing_max_silent,
    };
    fencing::Config::new(policy, LocalStore(member.clone()))
}

struct LocalStore(Member);

#[async_trait]
impl StoreView for LocalStore {
    async fn members(&self) -> Option<Vec<fencing::Member>> {
        let committed = self.0.members(true).await.ok()?;
        let probed = self.0.topology().members;
        let members = committed.into_iter().map(|member| {
            let id = format!("{:016x}", member.id);
            let is_connected = probed.iter().any(|one| one.id == id && one.connected);
            let urls = member.peer_ur_ls.iter().chain(&member.client_ur_ls);
            let urls = urls.filter_map(|url| url.parse::<Url>().ok());
            let hosts = urls
                .filter(|url| !url.is_loopback())
                .map(|url| url.host.clone());
            fencing::Member {
                id: member.id,
                aliases: hosts.chain([member.name.clone()]).collect(),
                is_voter: !member.is_learner,
                is_connected,
            }
        });
        Some(members.collect())
    }

    async fn acknowledging(&self) -> Option<BTreeSet<u64>> {
        self.0.acknowledging().await.ok()
    }

    async fn is_upgrading(&self, node: &str) -> bool {
        let Ok(record) = services::upgrade::Record::read(&self.0).await else {
            return true;
        };
        let mut batch = record.open().into_iter().flat_map(|rollout| &rollout.batch);
        batch.any(|(Machine::Member(name) | Machine::Node(name))| name == node)
    }
}

//! Two sites, and the backup target that both can reach.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_store::epoch::{Entry, Log};
use raft_store::member::Config;
use raft_store::member::history::takeover::Mode;
use raft_store::member::history::target::{AccessError, SharedTarget};
use seams::lock;
use serde::Deserialize;
use tokio::time::sleep;

use crate::situations::{GRANT_DENIED, RESPONSE_LOST, note};

/// Of a request, and of its response.
const LATENCY: Duration = Duration::from_millis(20);
const SLOW_LATENCY: Duration = Duration::from_millis(700);

/// Even hosts are in site 0, odd ones in site 1.
pub fn site_of(host: usize) -> usize {
    host % 2
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub enum AuthorityFault {
    /// Responses are stale when they arrive.
    Slow,
    Fails,
    /// Creates take effect, and return an error.
    LosesResponses,
}

/// The state of the target. Clones share it.
#[derive(Clone, Default)]
pub struct Authorities(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    logs: BTreeMap<Vec<u8>, Log>,
    faults: [Option<AuthorityFault>; 2],
}

impl Authorities {
    /// In the manual mode a host has no shared target, as by default.
    pub fn configure(&self, host: usize, mode: Mode, config: &mut Config) {
        config.takeover = mode;
        if mode == Mode::Arbiter {
            config.shared_target = Some(self.target_of(host));
        }
    }

    pub fn target_of(&self, host: usize) -> Arc<dyn SharedTarget> {
        Arc::new(Client {
            state: self.0.clone(),
            site: site_of(host),
        })
    }

    pub fn set_fault(&self, site: usize, fault: AuthorityFault) {
        lock(&self.0).faults[site] = Some(fault);
    }

    pub fn repair(&self) {
        lock(&self.0).faults = [None; 2];
    }

    /// Whether a takeover was granted or recorded.
    pub fn has_grant(&self) -> bool {
        let state = lock(&self.0);
        let mut epochs = state.logs.values().flat_map(Log::epochs);
        epochs.any(|epoch| !epoch.takeovers.is_empty())
    }
}

struct Client {
    state: Arc<Mutex<State>>,
    site: usize,
}

impl Client {
    fn has(&self, fault: AuthorityFault) -> bool {
        lock(&self.state).faults[self.site] == Some(fault)
    }

    async fn travel(&self) -> Result<(), AccessError> {
        let is_slow = self.has(AuthorityFault::Slow);
        sleep(if is_slow { SLOW_LATENCY } else { LATENCY }).await;
        match self.has(AuthorityFault::Fails) {
            true => Err("unreachable".into()),
            false => Ok(()),
        }
    }

    fn create(&self, name: &[u8], number: u64, entry: &Entry) {
        let mut state = lock(&self.state);
        let log = state.logs.entry(name.to_vec()).or_default();
        if log.next == number {
            log.next += 1;
            log.entries.push(entry.clone());
        } else if entry.epoch.grant.is_some() {
            note(GRANT_DENIED);
        }
    }
}

#[tonic::async_trait]
impl SharedTarget for Client {
    async fn read(&self, name: &[u8]) -> Result<Log, AccessError> {
        self.travel().await?;
        let log = lock(&self.state).logs.get(name).cloned();
        self.travel().await?;
        Ok(log.unwrap_or_default())
    }

    async fn append(&self, name: &[u8], number: u64, entry: &Entry) -> Result<(), AccessError> {
        self.travel().await?;
        self.create(name, number, entry);
        if self.has(AuthorityFault::LosesResponses) {
            note(RESPONSE_LOST);
            return Err("connection reset".into());
        }
        self.travel().await
    }

    async fn probe(&self) -> Result<(), AccessError> {
        self.travel().await
    }

    async fn unregister(&self, _: u64, _: u64) -> Result<(), AccessError> {
        self.travel().await
    }
}

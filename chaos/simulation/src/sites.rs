//! Two sites, and the arbiter and machine provider that both can reach.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft_store::member::history::takeover::{
    Arbiter, Authority, AuthorityError, Mode, PowerStates,
};
use seams::lock;
use serde::Deserialize;
use tokio::time::sleep;

use crate::cluster::host_name;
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
    /// Claims at the arbiter take effect, and return an error.
    LosesResponses,
}

/// The state of the arbiter and the provider. Clones share it.
#[derive(Clone, Default)]
pub struct Authorities(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    registers: BTreeMap<String, String>,
    is_off: BTreeMap<String, bool>,
    faults: [Option<AuthorityFault>; 2],
}

impl Authorities {
    pub fn for_host(&self, host: usize, mode: Mode) -> Option<Authority> {
        let client = Arc::new(Client {
            state: self.0.clone(),
            site: site_of(host),
        });
        match mode {
            Mode::Manual => None,
            Mode::Arbiter => Some(Authority::Arbiter(client)),
            Mode::Provider => Some(Authority::Provider(client)),
        }
    }

    pub fn set_off(&self, host: usize, is_off: bool) {
        lock(&self.0).is_off.insert(host_name(host), is_off);
    }

    pub fn set_fault(&self, site: usize, fault: AuthorityFault) {
        lock(&self.0).faults[site] = Some(fault);
    }

    pub fn repair(&self) {
        lock(&self.0).faults = [None; 2];
    }

    pub fn has_grant(&self) -> bool {
        lock(&self.0)
            .registers
            .keys()
            .any(|key| key.contains("/grant-"))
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

    async fn travel(&self) -> Result<(), AuthorityError> {
        let is_slow = self.has(AuthorityFault::Slow);
        sleep(if is_slow { SLOW_LATENCY } else { LATENCY }).await;
        match self.has(AuthorityFault::Fails) {
            true => Err("unreachable".into()),
            false => Ok(()),
        }
    }
}

#[tonic::async_trait]
impl Arbiter for Client {
    async fn claim(&self, key: &str, value: &str) -> Result<String, AuthorityError> {
        self.travel().await?;
        let holder = lock(&self.state)
            .registers
            .entry(key.to_owned())
            .or_insert_with(|| value.to_owned())
            .clone();
        if holder != value {
            note(GRANT_DENIED);
        }
        if self.has(AuthorityFault::LosesResponses) {
            note(RESPONSE_LOST);
            return Err("connection reset".into());
        }
        self.travel().await?;
        Ok(holder)
    }

    async fn get(&self, key: &str) -> Result<Option<String>, AuthorityError> {
        self.travel().await?;
        let value = lock(&self.state).registers.get(key).cloned();
        self.travel().await?;
        Ok(value)
    }
}

#[tonic::async_trait]
impl PowerStates for Client {
    async fn is_off(&self, name: &str) -> Result<bool, AuthorityError> {
        self.travel().await?;
        let is_off = lock(&self.state).is_off.get(name) == Some(&true);
        self.travel().await?;
        Ok(is_off)
    }
}

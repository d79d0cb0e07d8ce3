//! The state machine of a rotation. The ring says which keys every master must trust and use; each master
//! acknowledges it in a report; the next phase begins only when all have.
//!
//! Invariant: a master that is one phase behind trusts every key that the others use, and uses only keys that they
//! trust. So any master may stop at any time, for any time.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::inventory::Inventory;
use super::keyring::KeyId;
use super::transfer::{Envelope, Request};

/// The format of rings and reports in the store.
pub const FORMAT: u32 = 1;

/// The keys that a ring rotates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The keys that encrypt Secrets at rest.
    Secrets,
    /// The certificate authorities and the service account key.
    Authorities,
    /// The secret that seals backups. It is never retired, since earlier backups need it.
    BackupSecret,
}

/// A rotation is `Prepare`, `Trust`, `Switch`; a retirement is `Retire`, `Drop`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Nothing is in progress.
    #[default]
    Idle,
    /// Masters confirm that they can take part.
    Prepare,
    /// Masters fetch the new key and accept it.
    Trust,
    /// Masters encrypt or sign with the new key.
    Switch,
    /// Masters present certificates of the new key, and nothing is left that needs the previous ones.
    Retire,
    /// Masters delete the previous keys.
    Drop,
}

/// The keys of one kind and the progress of their rotation. It holds no key material.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Ring {
    /// The current phase.
    pub phase: Phase,
    /// When it began, in Unix seconds.
    pub since: i64,
    /// The trusted keys, the newest last. If it is empty, the masters' files are left alone.
    pub keys: Vec<KeyId>,
    /// The key that encrypts or signs; `None` stores Secrets in plain text.
    pub active: Option<KeyId>,
    /// The key of the certificates that masters present to others, who may trust only that one.
    pub serving: Option<KeyId>,
    /// Why the last rotation did not start.
    pub refused: Option<String>,
}

/// One master's view of one version of a ring.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Report {
    /// The master's name.
    pub name: String,
    /// The store revision of the ring.
    pub revision: i64,
    /// Whether the master acts as that ring says.
    pub acknowledged: bool,
    /// The keys of the ring that it holds.
    pub held: BTreeSet<KeyId>,
    /// The keys in its files, while the ring has none.
    pub found: Option<Ring>,
    /// Why it cannot take part.
    pub refusal: Option<String>,
    /// Its last error; it retries.
    pub problem: Option<String>,
    /// Its request for the keys that it lacks.
    pub request: Option<Request>,
    /// Its responses to the requests of others.
    pub envelopes: Vec<Envelope>,
    /// Clients that used previous keys, and when last, in Unix seconds.
    pub clients: BTreeMap<String, i64>,
    /// For the authorities: its credentials that they do not cover. Release 0.3.0 reports none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Inventory>,
}

/// The leader's next action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plan {
    /// None.
    Wait,
    /// Create a key, and store this ring [with it](Ring::with_key).
    Generate(Ring),
    /// Complete the cluster-wide work of the current phase, then store this ring.
    Advance(Ring),
    /// Store this ring; the current phase is abandoned.
    Revert(Ring),
}

impl Kind {
    /// All kinds. A master that catches up must have the new backup secret before it has other new keys.
    pub const ALL: [Kind; 3] = [Kind::BackupSecret, Kind::Secrets, Kind::Authorities];

    /// Its name in the store and in logs.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Secrets => "secrets",
            Kind::Authorities => "authorities",
            Kind::BackupSecret => "backup-secret",
        }
    }
}

impl Phase {
    /// Whether it belongs to a retirement.
    pub fn is_retiring(self) -> bool {
        matches!(self, Phase::Retire | Phase::Drop)
    }
}

impl Ring {
    /// An idle ring of keys that are in use.
    pub fn of(keys: Vec<KeyId>, active: Option<KeyId>) -> Ring {
        Ring {
            keys,
            serving: active.clone(),
            active,
            ..Ring::default()
        }
    }

    /// The trusted keys in the order of files: the active one, then the others, the newest first.
    pub fn ordered(&self) -> impl Iterator<Item = &KeyId> {
        self.active.iter().chain(self.inactive().rev())
    }

    /// The trusted keys but the active one.
    pub fn inactive(&self) -> impl DoubleEndedIterator<Item = &KeyId> {
        let keys = self.keys.iter();
        keys.filter(|id| Some(*id) != self.active.as_ref())
    }

    /// The first phase of a rotation, from an idle ring.
    #[must_use]
    pub fn rotating(&self) -> Ring {
        self.at(Phase::Prepare)
    }

    /// The first phase of a retirement, from an idle ring that all masters have acknowledged.
    #[must_use]
    pub fn retiring(&self) -> Ring {
        Ring {
            serving: self.active.clone(),
            ..self.at(Phase::Retire)
        }
    }

    /// The phase in which a new key is distributed.
    #[must_use]
    pub fn with_key(&self, key: KeyId) -> Ring {
        let mut next = self.at(Phase::Trust);
        next.keys.push(key);
        next
    }

    /// Decides the next action. `reports` has an entry for every master: `None` unless it has reported on this
    /// version of the ring.
    pub fn plan(&self, reports: &[Option<&Report>]) -> Plan {
        let reported = || reports.iter().flatten();
        let refusal = reported().find_map(|one| Some((&one.name, one.refusal.as_ref()?)));
        if let (Phase::Prepare, Some((name, why))) = (self.phase, refusal) {
            return self.refuse(format!("master {name} cannot take part: {why}"));
        }
        if reports.is_empty() || reported().count() < reports.len() {
            return Plan::Wait;
        }
        // Its only holders were removed, so no master has installed it.
        if let (Phase::Trust, Some((newest, rest))) = (self.phase, self.keys.split_last())
            && !reported().any(|one| one.held.contains(newest))
        {
            return Plan::Revert(Ring {
                keys: rest.to_vec(),
                ..self.rotating()
            });
        }
        if !reported().all(|one| one.acknowledged) {
            return Plan::Wait;
        }
        match self.phase {
            Phase::Idle => Plan::Wait,
            Phase::Prepare if self.keys.is_empty() => self.adopt(reported().copied()),
            Phase::Prepare => Plan::Generate(self.clone()),
            Phase::Trust => Plan::Advance(Ring {
                active: self.keys.last().cloned(),
                ..self.at(Phase::Switch)
            }),
            Phase::Retire => Plan::Advance(Ring {
                keys: self.active.iter().cloned().collect(),
                ..self.at(Phase::Drop)
            }),
            Phase::Switch | Phase::Drop => Plan::Advance(self.at(Phase::Idle)),
        }
    }

    /// The first rotation starts from the keys in the masters' files, which must be the same everywhere.
    fn adopt<'r>(&self, mut reports: impl Iterator<Item = &'r Report>) -> Plan {
        let Some(first) = reports.next() else {
            return Plan::Wait;
        };
        match (reports.find(|one| one.found != first.found), &first.found) {
            (Some(other), _) => self.refuse(format!(
                "masters {} and {} hold different keys",
                first.name, other.name
            )),
            (None, Some(found)) => Plan::Generate(found.clone()),
            (None, None) => Plan::Wait,
        }
    }

    fn refuse(&self, why: String) -> Plan {
        Plan::Revert(Ring {
            refused: Some(why),
            ..self.at(Phase::Idle)
        })
    }

    fn at(&self, phase: Phase) -> Ring {
        Ring {
            phase,
            refused: None,
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests;

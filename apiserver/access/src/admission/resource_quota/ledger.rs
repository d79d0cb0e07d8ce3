//! A quota's usage in the store: `status.used`, plus the charges that are pending in its ledger.
//!
//! The ledger is the keys below [`keys::quota_ledger`]:
//!
//! - `head` is written with every charge, and bounds concurrent ones (see [`super::window`]).
//! - `pending/AMOUNTS` is written with every charge of these amounts that the status lacks. Its version counts them.
//!
//! A flush adds the pending charges to the status and deletes them, in a transaction that needs the head unchanged.
//! Pending charges exist only beside a head, and a head is created only with a write of its quota.

use api::doc::{Doc, New};
use api::quota::Amounts;
use api::schema::{self, Type};
use api::status::Status;
use api::values::Quantity;
use apiserver_protocol::error::Outcome;
use apiserver_storage::{
    Along, Entry, Freshness, HeadroomClaim, Object, Writer, failure, keys, object,
};
use apiserver_strategies::validation::{At, canonical};
use tokio::time::Instant;

use super::window::{Bound, Demand, Window};

const HEAD: &str = "head";
const PENDING: &str = "pending/";
/// The status lags by at most so many writes. Each flush that this forces costs all concurrent writes a retry.
const PENDING_WRITES_MAX: u64 = 1000;
/// Every write reads the keys of pending charges, so this many of them force a flush too.
const PENDING_KEYS_MAX: usize = 64;

/// A quota and its ledger, as of one revision.
pub(super) struct Ledger {
    /// The quota as it is stored.
    pub(super) quota: Doc,
    /// Its `status.hard`.
    pub(super) hard: Amounts,
    /// Its `status.used` and the pending charges.
    pub(super) used: Amounts,
    quota_key: String,
    quota_revision: u64,
    prefix: String,
    head: Option<Head>,
    pending_writes: u64,
    pending_keys: usize,
    read_at: u64,
}

struct Head {
    bound: Bound,
    revision: u64,
    version: u64,
}

/// The usage that one write adds to one ledger.
pub(super) struct Charge {
    ledger: Ledger,
    requested: Amounts,
    window: Window,
}

impl Ledger {
    /// The quotas of a namespace.
    pub(super) async fn read_all(
        writer: &Writer,
        namespace: &str,
        freshness: Freshness,
        deadline: Instant,
    ) -> Outcome<Vec<Self>> {
        let quota_prefix = format!("{}{namespace}/", keys::prefix("", "resourcequotas", false));
        let ledger_prefix = format!("{}{namespace}/", keys::QUOTA_LEDGERS);
        let snapshot = writer.snapshot([&*quota_prefix, &*ledger_prefix], freshness, deadline);
        let snapshot = snapshot.await.map_err(|error| failure::of_store(&error))?;
        let [quotas, entries] = &snapshot.entries;
        let mut ledgers = Vec::new();
        for stored in quotas {
            let quota = Object::from_stored(stored.revision, &stored.value, quota_schema()?);
            let quota = quota.map_err(Status::internal)?.doc();
            let status = At::root(&quota).get("status");
            let hard = Amounts::read(status.get("hard"));
            let used = Amounts::read(status.get("used"));
            let mut ledger = Self {
                quota,
                hard,
                used,
                quota_key: format!("{quota_prefix}{}", stored.name),
                quota_revision: stored.revision,
                prefix: keys::quota_ledger(namespace, &stored.name),
                head: None,
                pending_writes: 0,
                pending_keys: 0,
                read_at: snapshot.revision,
            };
            ledger.take_in(&format!("{}/", stored.name), entries);
            ledgers.push(ledger);
        }
        Ok(ledgers)
    }

    /// Takes in those of the namespace's sorted `entries` that start with `folder`.
    fn take_in(&mut self, folder: &str, entries: &[Entry]) {
        let first = entries.partition_point(|entry| *entry.name < *folder);
        for entry in &entries[first..] {
            let Some(name) = entry.name.strip_prefix(folder) else {
                break;
            };
            if let Some(amounts) = name.strip_prefix(PENDING) {
                self.used.add(&times(&parse(amounts), entry.version));
                self.pending_writes += entry.version;
                self.pending_keys += 1;
            } else if name == HEAD {
                self.head = Some(Head {
                    bound: Bound::decode(&entry.value),
                    revision: entry.revision,
                    version: entry.version,
                });
            }
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        self.pending_keys > 0
    }

    /// The revision of the head; 0 if there is none.
    pub(super) fn last_charged(&self) -> u64 {
        self.head.as_ref().map_or(0, |head| head.revision)
    }

    /// Plans to add positive amounts of limited resources.
    pub(super) fn charge(self, requested: Amounts) -> Charge {
        let demand = Demand {
            hard: &self.hard,
            used: &self.used,
            requested: &requested,
        };
        let seen = self.head.as_ref().map(|head| head.bound);
        let seen = seen.unwrap_or(Bound::empty(self.read_at));
        // Pending charges are a sign of concurrent writes, which a new epoch would fail.
        let next_epoch = (!self.has_pending()).then_some(self.read_at);
        let mut window = Window::plan(&demand, seen, next_epoch);
        let room = PENDING_WRITES_MAX.saturating_sub(self.pending_writes);
        window.unseen = window.unseen.min(room);
        if self.head.is_none() || self.pending_keys >= PENDING_KEYS_MAX {
            window.unseen = 0;
        }
        Charge {
            ledger: self,
            requested,
            window,
        }
    }

    /// Moves the pending charges to the status. Returns false if that failed, as it does after another charge.
    pub(super) async fn flush(&self, writer: &Writer, deadline: Instant) -> bool {
        let Ok(value) = self.stored_with(&Amounts::default()) else {
            return false;
        };
        let mut along = Along::default();
        self.needs_same_head(&mut along);
        along.deletes_prefix(&self.key(PENDING));
        // As any write of a status. The recount after a deletion needs it first.
        along.uses_headroom(HeadroomClaim::Deletion);
        let flushed = writer.put(
            &self.quota_key,
            self.quota_revision,
            value,
            &along,
            deadline,
        );
        flushed.await.is_ok()
    }

    /// Accompanies a write of the status: that fails after another charge, and fails the charges that were planned
    /// with the previous limits and usage.
    pub(super) fn start_epoch(&self, along: &mut Along) {
        self.needs_same_head(along);
        along.puts(self.key(HEAD), Bound::empty(self.read_at).encode());
    }

    pub(super) fn has_head(&self) -> bool {
        self.head.is_some()
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn needs_same_head(&self, along: &mut Along) {
        along.needs(self.key(HEAD), self.last_charged().cast_signed());
    }

    fn needs_same_quota(&self, along: &mut Along) {
        along.needs(self.quota_key.clone(), self.quota_revision.cast_signed());
    }

    /// The quota's value with the pending charges and `more` in its status.
    fn stored_with(&self, more: &Amounts) -> Outcome<Vec<u8>> {
        let mut used = self.used.clone();
        used.add(more);
        let mut quota = self.quota.clone();
        for (name, amount) in &used.0 {
            quota.set_path(&["status", "used", name], New::Str(&amount.to_string()));
        }
        canonical(&mut quota, quota_schema()?)?;
        Ok(object::to_stored(&mut quota))
    }
}

impl Charge {
    /// Whether any other charge fails this one.
    pub(super) fn is_exclusive(&self) -> bool {
        self.window.unseen == 0
    }

    pub(super) fn make_exclusive(&mut self) {
        self.window.unseen = 0;
    }

    pub(super) fn has_head(&self) -> bool {
        self.ledger.has_head()
    }

    /// Adds a write that fails the concurrent charges, and makes the following ones exclusive until a new epoch.
    pub(super) fn close(&self, along: &mut Along) {
        let head = self.ledger.head.as_ref();
        let Some(head) = head.filter(|head| head.bound != head.bound.closed()) else {
            return;
        };
        let (key, closed) = (self.ledger.key(HEAD), head.bound.closed().encode());
        along.needs_value_at_most(key.clone(), closed.clone());
        along.puts(key, closed);
    }

    /// Adds the compares that keep the usage within the limits.
    pub(super) fn guard(&self, along: &mut Along) {
        let ledger = &self.ledger;
        match &ledger.head {
            None => ledger.needs_same_quota(along),
            Some(_) if self.is_exclusive() => ledger.needs_same_head(along),
            Some(head) => {
                along.needs_version_at_most(ledger.key(HEAD), head.version + self.window.unseen);
                along.needs_value_at_most(ledger.key(HEAD), self.window.assumed.encode());
            }
        }
    }

    /// Adds the writes. A missing head is created only if `may_create_head`.
    pub(super) fn record(&self, along: &mut Along, may_create_head: bool) -> Outcome<()> {
        let ledger = &self.ledger;
        let pending_key = ledger.key(PENDING) + &self.requested.shown();
        if !ledger.has_head() {
            along.puts(
                ledger.quota_key.clone(),
                ledger.stored_with(&self.requested)?,
            );
        } else if ledger.has_pending() && !self.is_exclusive() {
            // Others are writing, so the quota would be sent in vain.
            along.puts(pending_key, "");
        } else {
            let mut alone = Along::default();
            ledger.needs_same_quota(&mut alone);
            ledger.needs_same_head(&mut alone);
            alone.puts(
                ledger.quota_key.clone(),
                ledger.stored_with(&self.requested)?,
            );
            if ledger.has_pending() {
                alone.deletes_prefix(&ledger.key(PENDING));
            }
            let mut overtaken = Along::default();
            overtaken.puts(pending_key, "");
            along.either(alone, overtaken);
        }
        if ledger.has_head() || may_create_head {
            along.puts(ledger.key(HEAD), self.window.published.encode());
        }
        Ok(())
    }
}

fn quota_schema() -> Outcome<&'static Type> {
    let schema = schema::kind("", "v1", "ResourceQuota");
    schema.ok_or_else(|| Status::internal("ResourceQuota has no schema").into())
}

/// Reads [`Amounts::shown`].
fn parse(text: &str) -> Amounts {
    let amounts = text.split(',').filter_map(|part| {
        let (name, amount) = part.split_once('=')?;
        Some((name.to_string(), Quantity::parse(amount).ok()?))
    });
    Amounts(amounts.collect())
}

/// Multiplies by doubling, since quantities have only sums.
fn times(amounts: &Amounts, count: u64) -> Amounts {
    if count == 0 {
        return Amounts::default();
    }
    let half = times(amounts, count / 2);
    let mut product = half.clone();
    product.add(&half);
    if count % 2 == 1 {
        product.add(amounts);
    }
    product
}

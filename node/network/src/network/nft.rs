//! nftables over netlink, so that nothing depends on the version of the machine's `nft`.
//!
//! - `rule`, `object`: the contents of a table; `expression`, `transaction`: their encoding
//! - `read`: the kernel's state; `fingerprint`: its comparison with what was loaded
//! - `monitor`: notifications of changes by other programs; `integrity`: a table that is watched for them
//!
//! Administrators save and restore the whole ruleset with `nft`, so use only what nft 0.9.8 can
//! list and parse again. Maps that need `typeof` are beyond it.

mod expression;
mod fingerprint;
mod integrity;
mod monitor;
mod object;
pub(crate) mod read;
mod rule;
mod transaction;

use std::fmt::{self, Display};
use std::io;

use netlink_packet_netfilter::nftables::NfTablesMessageType;
use seams::Tasks;

use self::fingerprint::Fingerprint;
pub(crate) use self::fingerprint::digest;
pub(crate) use self::integrity::Watched;
pub(crate) use self::object::{Chain, Hook, Object, Set, SetKind, Tuple, Value};
pub(crate) use self::rule::{Field, Rule, Statement, Verdict};
pub(crate) use self::transaction::Transaction;
use super::Family;
use super::netfilter::{Netfilter, Request};

/// `NFNL_SUBSYS_NFTABLES`.
const SUBSYSTEM: u16 = 10;

/// Displays as its family and name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Table<'a> {
    /// `None` is `inet`.
    pub(crate) family: Option<Family>,
    pub(crate) name: &'a str,
}

/// A table as the agent left it in the kernel.
#[derive(Clone, Copy)]
pub(crate) struct Loaded {
    table: Table<'static>,
    fingerprint: Fingerprint,
    /// The kernel's count of commits, unless another program has committed since the table was
    /// last known to be intact.
    generation: u32,
}

fn request(kind: NfTablesMessageType, family: Option<Family>) -> Request {
    Request((SUBSYSTEM << 8) | u16::from(u8::from(kind)), family)
}

impl Table<'static> {
    pub(crate) async fn exists(self, tasks: &Tasks) -> io::Result<bool> {
        let check = move || Ok(read::table_flags(&Netfilter::open()?, self)?.is_some());
        tasks.blocking(check).await
    }

    /// Makes `objects` the table's contents, unless the kernel has exactly those.
    pub(crate) async fn ensure(
        self,
        tasks: &Tasks,
        loaded: &mut Option<Loaded>,
        objects: Vec<Object>,
    ) -> io::Result<()> {
        let mut replacement = Transaction::replacing(self);
        objects.iter().for_each(|object| replacement.add(object));
        if let Some(loaded) = loaded
            && loaded.fingerprint == replacement.fingerprint
        {
            if loaded.is_intact(tasks).await? {
                return Ok(());
            }
            tracing::warn!(table = %self, "another program changed the rules; restoring them");
        }
        *loaded = None;
        *loaded = Some(Loaded::load(tasks, replacement).await?);
        Ok(())
    }

    /// Deletes the table if it exists.
    pub(crate) async fn remove(self, tasks: &Tasks) -> io::Result<()> {
        if self.exists(tasks).await? {
            (tasks.blocking(move || Transaction::deleting(self).commit())).await?;
        }
        Ok(())
    }
}

impl Display for Table<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.family {
            Some(family) => write!(f, "{family} {}", self.name),
            None => write!(f, "inet {}", self.name),
        }
    }
}

impl Loaded {
    /// Commits a transaction from [`Transaction::replacing`].
    pub(crate) async fn load(tasks: &Tasks, replacement: Transaction<'static>) -> io::Result<Self> {
        let loaded = Self {
            table: replacement.table,
            fingerprint: Fingerprint::default(),
            generation: (tasks.blocking(|| read::generation(&Netfilter::open()?))).await?,
        };
        loaded.update(tasks, replacement).await
    }

    /// Commits changes, if there are any.
    pub(crate) async fn update(
        mut self,
        tasks: &Tasks,
        changes: Transaction<'static>,
    ) -> io::Result<Self> {
        if !changes.is_empty() {
            let difference = changes.fingerprint;
            tasks.blocking(move || changes.commit()).await?;
            self.fingerprint += difference;
            self.count_own_commit();
        }
        Ok(self)
    }

    /// Records a commit of the agent, to any table, so that it causes no comparison.
    pub(crate) fn count_own_commit(&mut self) {
        self.generation = self.generation.wrapping_add(1);
    }

    /// Whether the kernel has the same chains, rules, sets and elements. It reads them only after
    /// a commit by another program, so it can be polled.
    pub(crate) async fn is_intact(&mut self, tasks: &Tasks) -> io::Result<bool> {
        let expected = *self;
        let verify = move || {
            let socket = Netfilter::open()?;
            let generation = read::generation(&socket)?;
            let matches = || {
                let found = fingerprint::in_kernel(&socket, expected.table)?;
                io::Result::Ok(found == expected.fingerprint)
            };
            // Twice, because a dump can skip or repeat entries while the kernel resizes a set or
            // changes another table.
            let is_intact = generation == expected.generation || matches()? || matches()?;
            io::Result::Ok(is_intact.then_some(generation))
        };
        let verified = tasks.blocking(verify).await?;
        self.generation = verified.unwrap_or(self.generation);
        Ok(verified.is_some())
    }
}

//! nftables: scripts go to `nft -f -`, one transaction each.
//!
//! Scripts are built from addresses, numbers and constants only, never from users' text.

use std::fmt::{self, Display};
use std::io;

use netlink_packet_core::DefaultNla;
use seams::Tasks;

use super::netfilter::{Netfilter, Request};
use super::{Family, command};

/// `NFT_MSG_GETRULE` and its attributes.
const GET_RULE: u16 = (10 << 8) | 7;
const RULE_TABLE: u16 = 1;
const RULE_CHAIN: u16 = 2;

/// Applies a script atomically.
pub(crate) async fn apply(script: &str) -> io::Result<()> {
    command::run("nft", &["-f", "-"], script).await.map(drop)
}

/// Items separated by commas.
pub(crate) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(", ")
}

/// A table that the agent owns. Displays as its family and name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Table {
    /// `None` is `inet`.
    pub(crate) family: Option<Family>,
    pub(crate) name: &'static str,
    /// A chain that always has rules.
    pub(crate) sentinel: &'static str,
}

impl Table {
    /// Whether the table exists and was not flushed. It starts no process, so it can be polled.
    pub(crate) async fn is_loaded(self, tasks: &Tasks) -> io::Result<bool> {
        let check = move || {
            let text = |kind, text: &str| DefaultNla::new(kind, format!("{text}\0").into_bytes());
            let filter = [text(RULE_TABLE, self.name), text(RULE_CHAIN, self.sentinel)];
            let mut has_rules = false;
            let request = Request(GET_RULE, self.family);
            Netfilter::open()?.dump(request, &filter.as_slice(), |_| has_rules = true)?;
            Ok(has_rules)
        };
        tasks.blocking(check).await
    }

    /// A script that replaces the table, whether it exists or not.
    pub(crate) fn replacement(self, body: &str) -> String {
        format!("add table {self}\ndelete table {self}\ntable {self} {{\n{body}}}\n")
    }

    /// Loads `body` unless it equals `loaded` and is still in the kernel.
    pub(crate) async fn ensure(
        self,
        tasks: &Tasks,
        loaded: &mut String,
        body: String,
    ) -> io::Result<()> {
        if *loaded != body || !self.is_loaded(tasks).await? {
            loaded.clear();
            apply(&self.replacement(&body)).await?;
            *loaded = body;
        }
        Ok(())
    }

    /// Deletes the table. It needs no `nft` program if there is nothing to delete.
    pub(crate) async fn remove(self, tasks: &Tasks) -> io::Result<()> {
        if self.is_loaded(tasks).await? {
            apply(&format!("delete table {self}\n")).await?;
        }
        Ok(())
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.family {
            Some(family) => write!(f, "{family} {}", self.name),
            None => write!(f, "inet {}", self.name),
        }
    }
}

//! The accept rules in other programs' nftables tables, such as firewalld's. All calls block.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ipnet::IpNet;
use netlink_packet_netfilter::nftables::TableFlags;

use super::placement::{Chains, Step, place};
use super::{ADMIT_MARK, MARK_PRIORITY, Traffic};
use crate::network::Family;
use crate::network::netfilter::Netfilter;
use crate::network::nft::read::{self, Effect, FoundRule};
use crate::network::nft::{Field, Hook, Statement, Table, Transaction, Verdict};

/// The host's firewalls in nftables, including those that iptables keeps there.
#[derive(Clone)]
pub(super) struct Snapshot {
    generation: u32,
    pub(super) filters: Vec<Filter>,
}

/// A base chain that pod traffic passes, with the chains that it calls unconditionally.
#[derive(Clone, PartialEq)]
pub(super) struct Filter {
    family: Option<Family>,
    table: String,
    base: String,
    traffic: Traffic,
    drops: bool,
    /// Only the program that created the table may change it.
    is_locked: bool,
    /// The source ranges that a rule accepts without another condition.
    trusted: BTreeSet<IpNet>,
    chains: Chains,
    /// The handle of each rule in `chains`.
    handles: BTreeMap<String, Vec<u64>>,
}

impl Snapshot {
    pub(super) fn read() -> io::Result<Self> {
        let socket = Netfilter::open()?;
        let generation = read::generation(&socket)?;
        let mut filters = Vec::new();
        for family in [None, Some(Family::V4), Some(Family::V6)] {
            read::chains(&socket, family, |table, chain, attachment| {
                // An earlier chain does not see the mark.
                let attachment = attachment.filter(|it| it.priority > MARK_PRIORITY);
                let (traffic, drops) = match attachment {
                    Some(it) if it.hook == Hook::Forward as u32 => (Traffic::Forwarded, it.drops),
                    Some(it) if it.hook == Hook::Input as u32 => (Traffic::Dns, it.drops),
                    _ => return,
                };
                filters.push(Filter {
                    family,
                    table: table.into(),
                    base: chain.into(),
                    traffic,
                    drops,
                    is_locked: false,
                    trusted: BTreeSet::new(),
                    chains: Chains::new(),
                    handles: BTreeMap::new(),
                });
            })?;
        }
        for filter in &mut filters {
            filter.read_rules(&socket)?;
        }
        Ok(Self {
            generation,
            filters,
        })
    }

    /// `None` if a firewall has changed.
    pub(super) fn if_current(self) -> io::Result<Option<Self>> {
        if read::generation(&Netfilter::open()?)? == self.generation {
            return Ok(Some(self));
        }
        Ok(Some(Self::read()?).filter(|now| now.filters == self.filters))
    }
}

impl Filter {
    pub(super) fn table(&self) -> Table<'_> {
        Table {
            family: self.family,
            name: &self.table,
        }
    }

    pub(super) fn is_of_iptables(&self, family: Family) -> bool {
        self.family == Some(family)
            && matches!(&*self.table, "filter" | "mangle" | "nat" | "security")
            && matches!(&*self.base, "FORWARD" | "INPUT")
    }

    /// It also holds after iptables has added the accept rule, which only iptables recognizes.
    pub(super) fn may_block(&self) -> bool {
        place(&self.chains, &self.base, self.drops).is_some()
    }

    /// Whether it blocks packets from `range` and cannot get the accept rule.
    pub(super) fn locks_out(&self, range: &IpNet) -> bool {
        self.is_locked
            && self.family.is_none_or(|family| family.has(range.addr()))
            && !self.trusted.iter().any(|trusted| trusted.contains(range))
            && self.may_block()
    }

    /// Adds the accept rule if it is missing.
    pub(super) fn admit(&self) -> io::Result<()> {
        let missing = place(&self.chains, &self.base, self.drops);
        let Some((chain, index)) = missing.filter(|_| !self.is_locked) else {
            return Ok(());
        };
        let mut rule = vec![Statement::HasAnyBit(Field::Mark, ADMIT_MARK)];
        if self.traffic == Traffic::Dns {
            rule.push(Statement::HasAnyBit(
                Field::ConnectionState,
                Field::UNTRACKED,
            ));
        }
        rule.push(Statement::ACCEPT);
        let before = self.handles.get(chain).and_then(|all| all.get(index));
        let table = self.table();
        let mut transaction = Transaction::new(table);
        transaction.insert_rule(chain, before.copied(), &rule, self.traffic.comment());
        transaction.commit()?;
        tracing::info!(%table, chain, "added an accept rule for pods to the host firewall");
        Ok(())
    }

    fn read_rules(&mut self, socket: &Netfilter) -> io::Result<()> {
        let flags = read::table_flags(socket, self.table())?;
        self.is_locked = flags.is_some_and(|flags| flags.contains(TableFlags::Owner));
        self.chains.clear();
        self.handles.clear();
        let mut trusted = BTreeSet::new();
        let mut unread = vec![self.base.clone()];
        while let Some(chain) = unread.pop() {
            if self.chains.contains_key(&chain) {
                continue;
            }
            let (mut steps, mut handles) = (Vec::new(), Vec::new());
            read::rules(socket, self.table(), Some(&chain), |rule| {
                let step = step(rule, self.traffic);
                if let Step::Always(Verdict::Jump(target) | Verdict::Goto(target)) = &step {
                    unread.push(target.clone());
                }
                trusted.extend(rule.accepted_source());
                steps.push(step);
                handles.push(rule.handle());
            })?;
            self.handles.insert(chain.clone(), handles);
            self.chains.insert(chain, steps);
        }
        self.trusted = trusted;
        Ok(())
    }
}

/// Deletes the agent's rules.
pub(super) fn withdraw() -> io::Result<()> {
    for mut filter in Snapshot::read()?.filters {
        // Again, because an earlier filter may share a chain with this one.
        filter.read_rules(&Netfilter::open()?)?;
        let mut transaction = Transaction::new(filter.table());
        for ((chain, steps), handles) in filter.chains.iter().zip(filter.handles.values()) {
            for (_, handle) in steps.iter().zip(handles).filter(|it| *it.0 == Step::Own) {
                transaction.delete_rule(chain, *handle);
            }
        }
        transaction.commit()?;
    }
    Ok(())
}

fn step(rule: FoundRule, traffic: Traffic) -> Step {
    let mut effects = rule.effects();
    match effects.pop() {
        Some(Effect::Verdict(Verdict::Accept)) if rule.has_comment(traffic.comment()) => Step::Own,
        Some(Effect::Verdict(verdict)) => Step::new(verdict, !effects.is_empty()),
        Some(Effect::VerdictByMap) => Step::MayPass,
        Some(Effect::Condition) | None => Step::Other,
    }
}

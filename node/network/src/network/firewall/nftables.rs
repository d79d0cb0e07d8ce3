//! The accept rules in other programs' nftables tables, such as firewalld's. All calls block.

use std::collections::BTreeMap;
use std::io;

use netlink_packet_netfilter::nftables::TableFlags;

use super::placement::{Chains, Position, Repair, Step, place, repair};
use super::samples::{Path, Sample};
use super::trace::{Outcome, Ruleset, trace};
use super::{ADMIT_MARK, MARK_PRIORITY, Obstacle, Traffic, firewalld};
use crate::network::Family;
use crate::network::netfilter::Netfilter;
use crate::network::nft::read::{self, FoundRule, Operation};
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
    /// It has the accept rule, perhaps in the form that only iptables recognizes.
    is_edited: bool,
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
                    is_edited: false,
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

    /// Whether it needs the accept rule, or has one that may be misplaced.
    pub(super) fn may_need_repair(&self) -> bool {
        self.is_edited || place(&self.chains, &self.base, self.drops).is_some()
    }

    /// Whether it may block pods although the agent has added what rules it can.
    pub(super) fn needs_check(&self) -> bool {
        self.is_locked || self.table == firewalld::TABLE
    }

    /// The samples that it does not accept for certain.
    pub(super) fn obstacles(&self, samples: &[Sample]) -> io::Result<Vec<Obstacle>> {
        let rules = InKernel(Netfilter::open()?, self.table());
        let mut obstacles = Vec::new();
        for sample in samples {
            if sample.traffic() != self.traffic
                || self.family.is_some_and(|it| it != sample.family())
            {
                continue;
            }
            let (table, traffic) = (self.table().to_string(), sample.to_string());
            let is_vital = matches!(sample.path, Path::BetweenPods | Path::ToDns);
            // Not every kind of set can be queried, and that is no reason to keep pods away.
            let outcome = trace(&rules, &self.base, self.drops, sample).unwrap_or_else(|error| {
                tracing::debug!(%table, %error, "cannot evaluate the host firewall");
                Outcome::Undecided
            });
            obstacles.push(match outcome {
                Outcome::Accepted => continue,
                Outcome::Blocked if self.is_locked && is_vital => {
                    Obstacle::Locked { table, traffic }
                }
                Outcome::Blocked if matches!(sample.path, Path::Tunnel(..)) => {
                    Obstacle::PortClosed { table, traffic }
                }
                Outcome::Blocked => Obstacle::Blocked { table, traffic },
                Outcome::Undecided => Obstacle::Undecided { table, traffic },
            });
        }
        Ok(obstacles)
    }

    /// The place of the accept rule, if one is needed.
    fn wanted(&self) -> io::Result<Option<Position>> {
        let general = place(&self.chains, &self.base, self.drops);
        if general.is_some()
            && self.table == firewalld::TABLE
            && let Some((zone, end)) = firewalld::default_zone_end(&self.chains)
        {
            let mut verdicts = Vec::new();
            read::rules(&Netfilter::open()?, self.table(), None, |rule| {
                if let Some(Operation::Verdict(verdict)) = rule.operations().pop() {
                    verdicts.push(verdict);
                }
            })?;
            if !firewalld::has_later_policy(zone, &verdicts) {
                return Ok(Some((zone.into(), end)));
            }
        }
        Ok(general)
    }

    /// Adds, moves or deletes the accept rule.
    pub(super) fn admit(&self) -> io::Result<()> {
        if self.is_locked {
            return Ok(());
        }
        let Repair { insert, delete } = repair(&self.chains, &self.base, self.wanted()?);
        if insert.is_none() && delete.is_none() {
            return Ok(());
        }
        let mut rule = vec![Statement::HasAnyBit(Field::Mark, ADMIT_MARK)];
        if self.traffic == Traffic::Dns {
            rule.push(Statement::HasAnyBit(
                Field::ConnectionState,
                Field::UNTRACKED,
            ));
        }
        rule.push(Statement::ACCEPT);
        let handle = |chain: &str, index: usize| self.handles.get(chain)?.get(index).copied();
        let table = self.table();
        let mut transaction = Transaction::new(table);
        if let Some((chain, index)) = &insert {
            transaction.insert_rule(chain, handle(chain, *index), &rule, self.traffic.comment());
        }
        if let Some((chain, index)) = &delete
            && let Some(old) = handle(chain, *index)
        {
            transaction.delete_rule(chain, old);
        }
        transaction.commit()?;
        tracing::info!(%table, ?insert, ?delete, "updated the host firewall's accept rule for pods");
        Ok(())
    }

    fn read_rules(&mut self, socket: &Netfilter) -> io::Result<()> {
        let flags = read::table_flags(socket, self.table())?;
        self.is_locked = flags.is_some_and(|flags| flags.contains(TableFlags::Owner));
        self.chains.clear();
        self.handles.clear();
        let mut is_edited = false;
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
                is_edited |= rule.mentions(self.traffic.comment());
                steps.push(step);
                handles.push(rule.handle());
            })?;
            self.handles.insert(chain.clone(), handles);
            self.chains.insert(chain, steps);
        }
        self.is_edited = is_edited;
        Ok(())
    }
}

/// Reads only the chains and elements that a trace gets to: block lists can be large.
struct InKernel<'a>(Netfilter, Table<'a>);

impl Ruleset for InKernel<'_> {
    fn rules(&self, chain: &str) -> io::Result<Vec<Vec<Operation>>> {
        let mut rules = Vec::new();
        read::rules(&self.0, self.1, Some(chain), |it| {
            rules.push(it.operations())
        })?;
        Ok(rules)
    }

    fn look_up(&self, set: &str, key: &[u8]) -> io::Result<Option<Option<Verdict>>> {
        read::look_up(&self.0, self.1, set, key)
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
    let mut operations = rule.operations();
    match operations.pop() {
        Some(Operation::Verdict(Verdict::Accept)) if rule.has_comment(traffic.comment()) => {
            Step::Own
        }
        Some(Operation::Verdict(verdict)) => Step::new(verdict, !operations.is_empty()),
        Some(Operation::VerdictByMap(_)) => Step::MayCall,
        Some(Operation::Unknown) => Step::MayBlock,
        _ => Step::Other,
    }
}

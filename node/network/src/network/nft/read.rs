//! Blocking reads of nftables' state.
//!
//! Only the attributes that are asked for are decoded, so those of newer kernels and programs do
//! no harm. The netlink crate's parser also takes quadratic time for a list of elements.

mod operation;

use std::io;
use std::time::Duration;

use netlink_packet_core::Nla;
use netlink_packet_netfilter::nftables::{
    ListAttribute, NfTablesMessageType as Kind, RuleAttribute, SetAttribute, SetElementList,
    SetFlags, TableAttribute, TableFlags,
};
use nix::libc::{NF_ACCEPT, NF_DROP, NFT_GOTO, NFT_JUMP, NFT_RETURN};

pub(crate) use self::operation::{Operand, Operation};
use super::transaction::{RULE_COMMENT, user_data};
use super::{Table, Tuple, Value, Verdict, expression, request};
use crate::network::Family;
use crate::network::netfilter::{Attribute, Netfilter};

// The `NFTA_` numbers of `linux/netfilter/nf_tables.h`.
const GEN_ID: u16 = 1;
const TABLE_NAME: u16 = 1;
const TABLE_FLAGS: u16 = 2;
const CHAIN_TABLE: u16 = 1;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
const RULE_HANDLE: u16 = 3;
const RULE_EXPRESSIONS: u16 = 4;
const RULE_USER_DATA: u16 = 7;
const SET_NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const LIST_ELEMENTS: u16 = 3;
const ELEMENT_KEY: u16 = 1;
const ELEMENT_DATA: u16 = 2;
const ELEMENT_EXPIRATION: u16 = 5;
const ELEMENT_EXPRESSION: u16 = 7;
const EXPRESSION_DATA: u16 = 2;
const COUNTER_PACKETS: u16 = 2;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;

const NO_FILTER: &[TableAttribute] = &[];

/// Where a base chain is called, and its policy.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attachment {
    pub(crate) hook: u32,
    pub(crate) priority: i32,
    pub(crate) drops: bool,
}

/// A rule of any program.
#[derive(Clone, Copy)]
pub(crate) struct FoundRule<'a>(Attribute<'a>);

/// The number of commits in this network namespace.
pub(crate) fn generation(socket: &Netfilter) -> io::Result<u32> {
    let mut generation = None;
    socket.get(request(Kind::GetGen, None), &NO_FILTER, |reply| {
        generation = Attribute(reply).get(GEN_ID).number();
    })?;
    generation.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// `None` if the table does not exist.
pub(crate) fn table_flags(socket: &Netfilter, table: Table) -> io::Result<Option<TableFlags>> {
    let mut flags = None;
    dump(socket, Kind::GetTable, table.family, NO_FILTER, |found| {
        if found.get(TABLE_NAME).text() == table.name {
            flags = found.get(TABLE_FLAGS).number();
        }
    })?;
    Ok(flags.map(TableFlags::from_bits_retain))
}

/// Visits every chain of a family, with the name of its table and its own.
pub(crate) fn chains(
    socket: &Netfilter,
    family: Option<Family>,
    mut visit: impl FnMut(&str, &str, Option<Attachment>),
) -> io::Result<()> {
    dump(socket, Kind::GetChain, family, NO_FILTER, |chain| {
        let of_hook = |kind| chain.get(CHAIN_HOOK).get(kind).number();
        let hook = of_hook(HOOK_NUMBER).zip(of_hook(HOOK_PRIORITY));
        let attachment = hook.map(|(hook, priority)| Attachment {
            hook,
            priority: priority.cast_signed(),
            drops: chain.get(CHAIN_POLICY).number() == Some(NF_DROP as u32),
        });
        let (table, name) = (chain.get(CHAIN_TABLE), chain.get(CHAIN_NAME));
        visit(&table.text(), &name.text(), attachment);
    })
}

/// Visits the rules of a table, or of one of its chains, in order.
pub(crate) fn rules(
    socket: &Netfilter,
    table: Table,
    chain: Option<&str>,
    mut visit: impl FnMut(FoundRule),
) -> io::Result<()> {
    let mut filter = vec![RuleAttribute::Table(table.name.into())];
    filter.extend(chain.map(|chain| RuleAttribute::Chain(chain.into())));
    dump(socket, Kind::GetRule, table.family, &filter, |rule| {
        visit(FoundRule(rule))
    })
}

/// The names of a table's sets, each with whether rules add its elements.
pub(super) fn named_sets(socket: &Netfilter, table: Table) -> io::Result<Vec<(String, bool)>> {
    let (mut sets, filter) = (Vec::new(), [SetAttribute::Table(table.name.into())]);
    dump(socket, Kind::GetSet, table.family, &filter, |set| {
        let flags = SetFlags::from_bits_retain(set.get(SET_FLAGS).number().unwrap_or(0));
        if !flags.contains(SetFlags::Anonymous) {
            let name = set.get(SET_NAME).text().into_owned();
            sets.push((name, flags.contains(SetFlags::Eval)));
        }
    })?;
    Ok(sets)
}

/// Visits the key and value of each element.
pub(crate) fn elements(
    socket: &Netfilter,
    table: Table,
    set: &str,
    mut visit: impl FnMut(&[u8], Option<Value>),
) -> io::Result<()> {
    dump_elements(socket, table, set, |key, element| {
        let data = element.get(ELEMENT_DATA);
        let value = match data.get(DATA_VALUE).0 {
            [] => data.verdict().map(Value::Verdict),
            bytes => Some(Value::Tuple(Tuple(bytes.to_vec()))),
        };
        visit(key, value);
    })
}

/// Visits the key, the packet count and the remaining lifetime of each element.
pub(crate) fn counters(
    socket: &Netfilter,
    table: Table,
    set: &str,
    mut visit: impl FnMut(&[u8], u64, Duration),
) -> io::Result<()> {
    dump_elements(socket, table, set, |key, element| {
        let counter = element.get(ELEMENT_EXPRESSION).get(EXPRESSION_DATA);
        let packets = counter.get(COUNTER_PACKETS).wide_number().unwrap_or(0);
        let left = element.get(ELEMENT_EXPIRATION).wide_number().unwrap_or(0);
        visit(key, packets, Duration::from_millis(left));
    })
}

fn dump_elements(
    socket: &Netfilter,
    table: Table,
    set: &str,
    mut visit: impl FnMut(&[u8], Attribute),
) -> io::Result<()> {
    let filter = [
        SetElementList::Table(table.name.into()),
        SetElementList::Set(set.into()),
    ];
    dump(socket, Kind::GetSetElement, table.family, &filter, |list| {
        for (_, element) in list.get(LIST_ELEMENTS).children() {
            visit(element.get(ELEMENT_KEY).get(DATA_VALUE).0, element);
        }
    })
}

/// Looks a key up in a set, also among its intervals. Returns `None` if it is absent, and
/// otherwise the verdict that it maps to, if any.
pub(crate) fn look_up(
    socket: &Netfilter,
    table: Table,
    set: &str,
    key: &[u8],
) -> io::Result<Option<Option<Verdict>>> {
    let element = expression::element(Tuple(key.to_vec()), None);
    let query = [
        SetElementList::Table(table.name.into()),
        SetElementList::Set(set.into()),
        SetElementList::Elements(vec![ListAttribute::Element(element)]),
    ];
    let (get, mut verdict) = (request(Kind::GetSetElement, table.family), None);
    let result = socket.get(get, &query.as_slice(), |reply| {
        let mut elements = Attribute(reply).get(LIST_ELEMENTS).children();
        verdict = elements.find_map(|(_, it)| it.get(ELEMENT_DATA).verdict());
    });
    Ok(node_base::files::if_exists(result)?.map(|()| verdict))
}

impl<'a> FoundRule<'a> {
    pub(crate) fn handle(self) -> u64 {
        self.0.get(RULE_HANDLE).wide_number().unwrap_or(0)
    }

    pub(crate) fn has_comment(self, comment: &str) -> bool {
        let entry = user_data(RULE_COMMENT, format!("{comment}\0").as_bytes());
        self.user_data().starts_with(&entry)
    }

    /// Whether `text` occurs anywhere in the rule, such as in iptables' `comment` match.
    pub(crate) fn mentions(self, text: &str) -> bool {
        let Attribute(bytes) = self.0;
        bytes.windows(text.len()).any(|it| it == text.as_bytes())
    }

    /// Leaves out counters, logging and comments.
    pub(crate) fn operations(self) -> Vec<Operation> {
        let expressions = self.0.get(RULE_EXPRESSIONS).children();
        expressions
            .filter_map(|(_, it)| operation::decode(it))
            .collect()
    }

    pub(super) fn user_data(self) -> &'a [u8] {
        self.0.get(RULE_USER_DATA).0
    }
}

fn dump(
    socket: &Netfilter,
    kind: Kind,
    family: Option<Family>,
    filter: &[impl Nla],
    mut visit: impl FnMut(Attribute),
) -> io::Result<()> {
    socket.dump(request(kind, family), &filter, |it| visit(Attribute(it)))
}

impl Attribute<'_> {
    fn verdict(self) -> Option<Verdict> {
        let verdict = self.get(DATA_VERDICT);
        let chain = || verdict.get(VERDICT_CHAIN).text().into_owned();
        match verdict.get(VERDICT_CODE).number()?.cast_signed() {
            NF_ACCEPT => Some(Verdict::Accept),
            NF_DROP => Some(Verdict::Drop),
            NFT_RETURN => Some(Verdict::Return),
            NFT_JUMP => Some(Verdict::Jump(chain())),
            NFT_GOTO => Some(Verdict::Goto(chain())),
            _ => None,
        }
    }
}

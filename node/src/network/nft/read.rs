//! Blocking reads of nftables' state.
//!
//! Only the attributes that are asked for are decoded, so those of newer kernels and programs do
//! no harm. The netlink crate's parser also takes quadratic time for a list of elements.

use std::borrow::Cow;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::{NLA_HEADER_SIZE, Nla, NlasIterator};
use netlink_packet_netfilter::nftables::{
    NfTablesMessageType as Kind, RuleAttribute, SetAttribute, SetElementList, SetFlags,
    TableAttribute, TableFlags,
};
use nix::libc::{NF_ACCEPT, NF_DROP, NFT_CMP_EQ, NFT_GOTO, NFT_JUMP, NFT_META_NFPROTO, NFT_RETURN};

use super::expression::{NETWORK_HEADER, SOURCE_OFFSET_V4, SOURCE_OFFSET_V6};
use super::transaction::{RULE_COMMENT, user_data};
use super::{Table, Tuple, Value, Verdict, request};
use crate::network::Family;
use crate::network::netfilter::Netfilter;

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
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const IMMEDIATE_DATA: u16 = 2;
const LOOKUP_DESTINATION: u16 = 3;
const META_KEY: u16 = 2;
const PAYLOAD_BASE: u16 = 2;
const PAYLOAD_OFFSET: u16 = 3;
const BITWISE_MASK: u16 = 4;
const CMP_OPERATOR: u16 = 2;
const CMP_DATA: u16 = 3;
const EXTENSION_NAME: u16 = 1;
const SET_NAME: u16 = 2;
const SET_FLAGS: u16 = 3;
const LIST_ELEMENTS: u16 = 3;
const ELEMENT_KEY: u16 = 1;
const ELEMENT_DATA: u16 = 2;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;

const NO_FILTER: &[TableAttribute] = &[];

/// Where a base chain is called, and its policy.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Attachment {
    pub(crate) hook: u32,
    pub(crate) priority: i32,
    pub(crate) drops: bool,
}

/// A rule of any program.
#[derive(Clone, Copy)]
pub(crate) struct FoundRule<'a>(Attribute<'a>);

/// What an expression means for a packet's path.
pub(crate) enum Effect {
    /// A rejection counts as [`Verdict::Drop`].
    Verdict(Verdict),
    VerdictByMap,
    /// Anything that may make the rule apply to some packets only.
    Condition,
}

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
pub(super) fn elements(
    socket: &Netfilter,
    table: Table,
    set: &str,
    mut visit: impl FnMut(&[u8], Option<Value>),
) -> io::Result<()> {
    let filter = [
        SetElementList::Table(table.name.into()),
        SetElementList::Set(set.into()),
    ];
    dump(socket, Kind::GetSetElement, table.family, &filter, |list| {
        for (_, element) in list.get(LIST_ELEMENTS).children() {
            let data = element.get(ELEMENT_DATA);
            let value = match data.get(DATA_VALUE).0 {
                [] => data.verdict().map(Value::Verdict),
                bytes => Some(Value::Tuple(Tuple(bytes.to_vec()))),
            };
            visit(element.get(ELEMENT_KEY).get(DATA_VALUE).0, value);
        }
    })
}

impl<'a> FoundRule<'a> {
    pub(crate) fn handle(self) -> u64 {
        (self.0.get(RULE_HANDLE).0.try_into()).map_or(0, u64::from_be_bytes)
    }

    pub(crate) fn has_comment(self, comment: &str) -> bool {
        let entry = user_data(RULE_COMMENT, format!("{comment}\0").as_bytes());
        self.user_data().starts_with(&entry)
    }

    /// Leaves out counters, logging and comments.
    pub(crate) fn effects(self) -> Vec<Effect> {
        let effect = |(_, expression): (u16, Attribute)| {
            let data = expression.get(EXPRESSION_DATA);
            let is_extension = |name: &str| data.get(EXTENSION_NAME).text() == name;
            match &*expression.get(EXPRESSION_NAME).text() {
                "counter" | "log" => None,
                "match" if is_extension("comment") => None,
                "reject" => Some(Effect::Verdict(Verdict::Drop)),
                "target" if is_extension("REJECT") => Some(Effect::Verdict(Verdict::Drop)),
                "immediate" => data.get(IMMEDIATE_DATA).verdict().map(Effect::Verdict),
                "lookup" if data.get(LOOKUP_DESTINATION).number() == Some(0) => {
                    Some(Effect::VerdictByMap)
                }
                _ => Some(Effect::Condition),
            }
        };
        self.0
            .get(RULE_EXPRESSIONS)
            .children()
            .filter_map(effect)
            .collect()
    }

    /// The range of a rule of the form `ip saddr RANGE accept`, or its IPv6 equivalent.
    pub(crate) fn accepted_source(self) -> Option<IpNet> {
        let mut expressions = self.0.get(RULE_EXPRESSIONS).children().peekable();
        let mut take = |name: &str| {
            let next = expressions.next_if(|(_, it)| it.get(EXPRESSION_NAME).text() == name);
            next.map(|(_, it)| it.get(EXPRESSION_DATA))
        };
        if let Some(meta) = take("meta") {
            take("cmp").filter(|_| meta.get(META_KEY).number() == Some(NFT_META_NFPROTO as u32))?;
        }
        let (payload, mask, comparison) = (take("payload")?, take("bitwise"), take("cmp")?);
        take("counter");
        if take("immediate")?.get(IMMEDIATE_DATA).verdict()? != Verdict::Accept
            || payload.get(PAYLOAD_BASE).number()? != NETWORK_HEADER
            || comparison.get(CMP_OPERATOR).number()? != NFT_CMP_EQ as u32
        {
            return None;
        }
        let offset = payload.get(PAYLOAD_OFFSET).number()?;
        // For a prefix of whole bytes, `nft` compares only those and uses no mask.
        let address = |bytes: &[u8]| {
            let byte = |index: usize| bytes.get(index).copied().unwrap_or(0);
            match offset {
                SOURCE_OFFSET_V4 => Some(IpAddr::from(std::array::from_fn::<u8, 4, _>(byte))),
                SOURCE_OFFSET_V6 => Some(IpAddr::from(std::array::from_fn::<u8, 16, _>(byte))),
                _ => None,
            }
        };
        let network = comparison.get(CMP_DATA).get(DATA_VALUE).0;
        let mask = match mask {
            Some(mask) => address(mask.get(BITWISE_MASK).get(DATA_VALUE).0),
            None => address(&vec![u8::MAX; network.len()]),
        };
        IpNet::with_netmask(address(network)?, mask?).ok()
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

/// The value of an attribute; empty if the attribute is missing.
#[derive(Clone, Copy, Default)]
struct Attribute<'a>(&'a [u8]);

impl<'a> Attribute<'a> {
    fn children(self) -> impl Iterator<Item = (u16, Self)> {
        NlasIterator::new(self.0).map_while(|child| {
            let child = child.ok()?;
            let (kind, end) = (child.kind(), usize::from(child.length()));
            Some((kind, Self(child.into_inner().get(NLA_HEADER_SIZE..end)?)))
        })
    }

    fn get(self, kind: u16) -> Self {
        let found = self.children().find(|child| child.0 == kind);
        found.unwrap_or_default().1
    }

    fn number(self) -> Option<u32> {
        self.0.try_into().ok().map(u32::from_be_bytes)
    }

    fn text(self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.0.strip_suffix(b"\0").unwrap_or(self.0))
    }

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

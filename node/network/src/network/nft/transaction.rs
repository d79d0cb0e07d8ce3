//! Changes to one table, encoded as a netlink batch that the kernel applies atomically.

use std::collections::BTreeMap;
use std::io;

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL, Nla};
use netlink_packet_netfilter::nftables::{
    self as wire, ChainAttribute, HookNumber, ListAttribute, Lookup, NfTablesMessageType as Kind,
    RuleAttribute, SetAttribute, SetDescription, SetElementAttribute, SetElementList, SetFlags,
    TableAttribute, TableFlags,
};

use super::fingerprint::{self, Fingerprint};
use super::{
    Chain, Field, Object, Rule, SUBSYSTEM, Set, SetKind, Table, expression, read, request,
};
use crate::network::Family;
use crate::network::netfilter::{Batch, Netfilter};

/// Keeps a list of elements below netlink's limit of 64 KiB for one attribute.
const ELEMENTS_PER_MESSAGE: usize = 256;
/// An object that exists already shows that another program has changed the table.
const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;
/// `NFT_DATA_VERDICT`.
const VERDICT_TYPE: u32 = 0xffff_ff00;

/// Types of entries in the user data of rules and sets, which `nft` reads to list them.
pub(super) const RULE_COMMENT: u8 = 0;
const SET_KEY_BYTE_ORDER: u8 = 0;

pub(super) type EncodedElement = Vec<SetElementAttribute>;

pub(crate) struct Transaction<'a> {
    pub(super) table: Table<'a>,
    /// What the transaction adds to the table's fingerprint.
    pub(super) fingerprint: Fingerprint,
    batch: Batch,
    /// Consecutive additions of elements by set, which share messages.
    pending: BTreeMap<String, Vec<EncodedElement>>,
    last_set_id: u32,
    /// Base chains that exist already, and only need their rules.
    kept: Vec<String>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(table: Table<'a>) -> Self {
        Self {
            table,
            fingerprint: Fingerprint::default(),
            batch: Batch::new(SUBSYSTEM),
            pending: BTreeMap::new(),
            last_set_id: 0,
            kept: Vec::new(),
        }
    }

    /// Starts with an empty table, whether one exists or not.
    pub(crate) fn replacing(table: Table<'a>) -> Self {
        let mut transaction = Self::deleting(table);
        transaction.push_table(Kind::NewTable);
        transaction.fingerprint = fingerprint::of_empty_table();
        transaction
    }

    /// Like [`Self::replacing`], but the base chains among `objects`, which must be added next,
    /// stay attached. Otherwise a packet can pass the new chain just before the commit and the old
    /// one just after it, and find both empty. It blocks to read the table.
    pub(crate) fn replacing_in_place(table: Table<'a>, objects: &[Object]) -> io::Result<Self> {
        let socket = Netfilter::open()?;
        if read::table_flags(&socket, table)? != Some(TableFlags::empty()) {
            return Ok(Self::replacing(table));
        }
        let mut transaction = Self::new(table);
        let all_rules = [RuleAttribute::Table(table.name.into())];
        transaction.push(Kind::DeleteRule, 0, table.name, &all_rules);
        for (name, _) in read::named_sets(&socket, table)? {
            transaction.delete(&Object::set(&name, Vec::new(), SetKind::Plain));
        }
        read::chains(&socket, table.family, |owner, name, attachment| {
            let is_same = |object: &Object| matches!(object, Object::Chain(it) if it.name == name && it.attachment() == attachment);
            if owner != table.name {
                return;
            }
            match attachment.is_some() && objects.iter().any(is_same) {
                true => transaction.kept.push(name.into()),
                false => transaction.delete(&Object::chain(0, name, Vec::new())),
            }
        })?;
        transaction.fingerprint = fingerprint::of_empty_table();
        Ok(transaction)
    }

    pub(super) fn deleting(table: Table<'a>) -> Self {
        let mut transaction = Self::new(table);
        transaction.push_table(Kind::NewTable);
        transaction.push_table(Kind::DeleteTable);
        transaction
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.pending.is_empty()
    }

    /// The size so far, without the last few elements.
    pub(crate) fn size_bytes(&self) -> usize {
        self.batch.size_bytes()
    }

    pub(crate) fn add(&mut self, object: &Object) {
        self.fingerprint += fingerprint::of(object);
        match object {
            Object::Set(set) => self.add_set(set, SetFlags::empty(), None),
            Object::Chain(chain) => self.add_chain(chain),
            Object::Element(element) => {
                let pending = self.pending.entry(element.set.clone()).or_default();
                pending.push(expression::element(
                    element.key.clone(),
                    element.value.clone(),
                ));
                if pending.len() == ELEMENTS_PER_MESSAGE {
                    self.flush_elements();
                }
            }
        }
    }

    /// `object` must equal the one that was added.
    pub(crate) fn delete(&mut self, object: &Object) {
        self.flush_elements();
        self.fingerprint -= fingerprint::of(object);
        let table = self.table.name.into();
        match object {
            Object::Set(Set { name, .. }) => {
                let set = [SetAttribute::Table(table), SetAttribute::Name(name.clone())];
                self.push(Kind::DeleteSet, 0, name, &set);
            }
            Object::Chain(Chain { name, .. }) => {
                let chain = [
                    ChainAttribute::Table(table),
                    ChainAttribute::Name(name.clone()),
                ];
                self.push(Kind::DeleteChain, 0, name, &chain);
            }
            Object::Element(element) => {
                let key = expression::element(element.key.clone(), None);
                let list = self.element_list(&element.set, vec![key]);
                self.push(Kind::DeleteSetElement, 0, &element.set, &list);
            }
        }
    }

    /// Accounts for an element that is deleted with its set.
    pub(crate) fn forget(&mut self, element: &Object) {
        self.fingerprint -= fingerprint::of(element);
    }

    /// Gives a chain other rules, so that the jumps to it can stay.
    pub(crate) fn replace_rules(&mut self, old: &Chain, new: &Chain) {
        self.fingerprint += fingerprint::of_rules(new) - fingerprint::of_rules(old);
        let all = [
            RuleAttribute::Table(self.table.name.into()),
            RuleAttribute::Chain(old.name.clone()),
        ];
        self.push(Kind::DeleteRule, 0, &old.name, &all);
        self.add_rules(new);
    }

    /// Adds a rule to another program's chain: before the rule with that handle, or at the end.
    pub(crate) fn insert_rule(
        &mut self,
        chain: &str,
        before: Option<u64>,
        rule: &Rule,
        comment: &str,
    ) {
        let comment = user_data(RULE_COMMENT, format!("{comment}\0").as_bytes());
        self.add_rule(chain, before, rule, comment);
    }

    /// Deletes a rule from another program's chain.
    pub(crate) fn delete_rule(&mut self, chain: &str, handle: u64) {
        let rule = [
            RuleAttribute::Table(self.table.name.into()),
            RuleAttribute::Chain(chain.into()),
            RuleAttribute::Handle(handle),
        ];
        self.push(Kind::DeleteRule, 0, chain, &rule);
    }

    /// Blocks until the kernel has applied all changes, or none.
    pub(crate) fn commit(mut self) -> io::Result<()> {
        self.flush_elements();
        let result = Netfilter::open().and_then(|socket| socket.commit(self.batch));
        let table = self.table;
        result.map_err(|error| {
            io::Error::new(error.kind(), format!("nftables table {table}: {error}"))
        })
    }

    /// Blocks until the kernel has checked all changes. It applies none.
    pub(crate) fn dry_run(mut self) -> io::Result<()> {
        self.flush_elements();
        Netfilter::open()?.submit(self.batch)
    }

    /// Adds a constant set for the next rule, and returns the attributes that refer to it.
    pub(super) fn add_anonymous(
        &mut self,
        set: &Set,
        flags: SetFlags,
        elements: Vec<EncodedElement>,
    ) -> Vec<Lookup> {
        let flags = flags | SetFlags::Anonymous | SetFlags::Constant;
        self.add_set(set, flags, Some(elements.len() as u32));
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            let mut list = self.element_list(&set.name, chunk.to_vec());
            list.push(SetElementList::SetId(self.last_set_id));
            self.push(Kind::NewSetElement, NLM_F_CREATE, "an anonymous set", &list);
        }
        vec![
            Lookup::Set(set.name.clone()),
            Lookup::SetId(self.last_set_id),
        ]
    }

    fn add_set(&mut self, set: &Set, mut flags: SetFlags, mut size: Option<u32>) {
        self.last_set_id += 1;
        let (key_type, key_bytes) = data_type(&set.key);
        let byte_order: u32 = match set.key.as_slice() {
            // The host's, the network's, or that of each part.
            [Field::Random(_) | Field::InputLinkName | Field::OutputLinkName] => 1,
            [_] => 2,
            _ => 0,
        };
        let mut attributes = vec![
            SetAttribute::Table(self.table.name.into()),
            SetAttribute::Name(set.name.clone()),
            SetAttribute::Id(self.last_set_id),
            SetAttribute::KeyType(key_type),
            SetAttribute::KeyLen(key_bytes),
            SetAttribute::UserData(user_data(SET_KEY_BYTE_ORDER, &byte_order.to_ne_bytes())),
        ];
        if let SetKind::Counters { capacity, .. } = set.kind {
            size = Some(capacity);
        }
        match set.kind {
            SetKind::Plain => {}
            SetKind::Recent { seconds } | SetKind::Counters { seconds, .. } => {
                flags |= SetFlags::Timeout | SetFlags::Eval;
                attributes.push(SetAttribute::Timeout(u64::from(seconds) * 1000));
            }
            SetKind::Verdicts => {
                flags |= SetFlags::Map;
                attributes.push(SetAttribute::DataType(VERDICT_TYPE));
            }
            SetKind::Endpoints(ip) => {
                flags |= SetFlags::Map;
                let (kind, bytes) = data_type(&[Field::Destination(ip), Field::DestinationPort]);
                attributes.extend([SetAttribute::DataType(kind), SetAttribute::DataLen(bytes)]);
            }
        }
        attributes.push(SetAttribute::Flags(flags));
        attributes.extend(size.map(|n| SetAttribute::Description(vec![SetDescription::Size(n)])));
        self.push(Kind::NewSet, CREATE, &set.name, &attributes);
    }

    fn add_chain(&mut self, chain: &Chain) {
        let mut attributes = vec![
            ChainAttribute::Table(self.table.name.into()),
            ChainAttribute::Name(chain.name.clone()),
        ];
        if let Some(base) = chain.base {
            let kind = if base.is_nat { "nat" } else { "filter" };
            attributes.push(ChainAttribute::Type(kind.into()));
            attributes.push(ChainAttribute::Hook(vec![
                wire::Hook::Number(HookNumber::Other(base.hook as u32)),
                wire::Hook::Priority(base.priority.cast_unsigned()),
            ]));
        }
        if !self.kept.contains(&chain.name) {
            self.push(Kind::NewChain, CREATE, &chain.name, &attributes);
        }
        self.add_rules(chain);
    }

    fn add_rules(&mut self, chain: &Chain) {
        for (rule, tag) in chain.rules.iter().zip(fingerprint::tags(chain)) {
            self.add_rule(&chain.name, None, rule, tag);
        }
    }

    fn add_rule(&mut self, chain: &str, before: Option<u64>, rule: &Rule, user_data: Vec<u8>) {
        let expressions = rule.iter().flat_map(|it| expression::compile(it, self));
        let expressions = expressions.map(ListAttribute::from).collect();
        let mut attributes = vec![
            RuleAttribute::Table(self.table.name.into()),
            RuleAttribute::Chain(chain.into()),
            RuleAttribute::Expressions(expressions),
            RuleAttribute::UserData(user_data),
        ];
        attributes.extend(before.map(RuleAttribute::Position));
        let append = if before.is_none() { NLM_F_APPEND } else { 0 };
        self.push(Kind::NewRule, NLM_F_CREATE | append, chain, &attributes);
    }

    fn flush_elements(&mut self) {
        for (set, elements) in std::mem::take(&mut self.pending) {
            let list = self.element_list(&set, elements);
            self.push(Kind::NewSetElement, CREATE, &set, &list);
        }
    }

    fn element_list(&self, set: &str, elements: Vec<EncodedElement>) -> Vec<SetElementList> {
        vec![
            SetElementList::Table(self.table.name.into()),
            SetElementList::Set(set.into()),
            SetElementList::Elements(elements.into_iter().map(ListAttribute::Element).collect()),
        ]
    }

    fn push_table(&mut self, kind: Kind) {
        let name = self.table.name;
        self.push(kind, 0, name, &[TableAttribute::Name(name.into())]);
    }

    fn push(&mut self, kind: Kind, flags: u16, subject: &str, attributes: &[impl Nla]) {
        let label = format!("{kind:?} request for {subject}");
        (self.batch).push(request(kind, self.table.family), flags, &attributes, label);
    }
}

/// One entry of user data: type, length and value.
pub(super) fn user_data(kind: u8, value: &[u8]) -> Vec<u8> {
    [&[kind, value.len() as u8], value].concat()
}

/// The number by which `nft` knows the type of a concatenation, and its size in bytes.
fn data_type(fields: &[Field]) -> (u32, u32) {
    const INTEGER: u32 = 4;
    const BITS_PER_PART: u32 = 6;
    let parts = fields.iter().map(|field| match field {
        Field::Source(Family::V4) | Field::Destination(Family::V4) => 7,
        Field::Source(Family::V6) | Field::Destination(Family::V6) => 8,
        Field::Protocol => 12,
        Field::SourcePort | Field::DestinationPort => 13,
        Field::InputLinkName | Field::OutputLinkName => 41,
        _ => INTEGER,
    });
    let size = match fields {
        [only] => only.size_bytes(),
        _ => fields
            .iter()
            .map(|it| it.size_bytes().next_multiple_of(4))
            .sum(),
    };
    (
        parts.fold(0, |all, part| (all << BITS_PER_PART) | part),
        size,
    )
}

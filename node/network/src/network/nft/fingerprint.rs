//! A table's fingerprint: the sum of the hashes of its objects. It follows each change without a
//! copy of the table, and does not depend on the order of a dump.
//!
//! Kernels differ in how they dump expressions, so a rule is identified by a tag in its user data.
//! A rule cannot be edited in place, and `nft` neither lists nor restores the tag.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::num::Wrapping;

use super::transaction::user_data;
use super::{Chain, Object, Table, Value, read};
use crate::network::netfilter::Netfilter;

pub(super) type Fingerprint = Wrapping<u64>;

/// A type of user data far from those that `nft` assigns.
const TAG: u8 = 0x74;

#[derive(Hash)]
enum Part<'a> {
    Table { flags: u32 },
    Set(&'a str),
    Chain(&'a str, Option<read::Attachment>),
    Rule { tag: &'a [u8] },
    Element(&'a str, &'a [u8], Option<&'a Value>),
}

impl Part<'_> {
    fn fingerprint(&self) -> Fingerprint {
        Wrapping(digest(self))
    }
}

/// A hash that is stable for the life of the process.
pub(crate) fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The user data of each rule.
pub(super) fn tags(chain: &Chain) -> impl Iterator<Item = Vec<u8>> {
    let tag = |rule| user_data(TAG, &digest((&chain.name, rule)).to_ne_bytes());
    chain.rules.iter().enumerate().map(tag)
}

pub(super) fn of_empty_table() -> Fingerprint {
    Part::Table { flags: 0 }.fingerprint()
}

pub(super) fn of_rules(chain: &Chain) -> Fingerprint {
    tags(chain)
        .map(|tag| Part::Rule { tag: &tag }.fingerprint())
        .sum()
}

pub(super) fn of(object: &Object) -> Fingerprint {
    match object {
        Object::Set(set) => Part::Set(&set.name).fingerprint(),
        Object::Chain(chain) => {
            Part::Chain(&chain.name, chain.attachment()).fingerprint() + of_rules(chain)
        }
        Object::Element(it) => Part::Element(&it.set, &it.key.0, it.value.as_ref()).fingerprint(),
    }
}

/// Reads the whole table. A missing table has the fingerprint zero.
pub(super) fn in_kernel(socket: &Netfilter, table: Table) -> io::Result<Fingerprint> {
    let Some(flags) = read::table_flags(socket, table)? else {
        return Ok(Fingerprint::default());
    };
    let mut sum = Part::Table {
        flags: flags.bits(),
    }
    .fingerprint();
    read::chains(socket, table.family, |owner, name, attachment| {
        if owner == table.name {
            sum += Part::Chain(name, attachment).fingerprint();
        }
    })?;
    read::rules(socket, table, None, |rule| {
        let tag = rule.user_data();
        sum += Part::Rule { tag }.fingerprint();
    })?;
    for (set, is_filled_by_rules) in read::named_sets(socket, table)? {
        sum += Part::Set(&set).fingerprint();
        if !is_filled_by_rules {
            read::elements(socket, table, &set, |key, value| {
                sum += Part::Element(&set, key, value.as_ref()).fingerprint();
            })?;
        }
    }
    Ok(sum)
}

//! Decodes the expressions of other programs' rules, as far as usual firewalls need.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use nix::libc;

use super::{Attribute, DATA_VALUE};
use crate::network::nft::Verdict;
use crate::network::nft::expression::{LOOKUP_INVERTED, NETWORK_HEADER, TRANSPORT_HEADER};

// The `NFTA_` numbers of `linux/netfilter/nf_tables.h`.
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const EXTENSION_NAME: u16 = 1;
const IMMEDIATE_DATA: u16 = 2;
const LOAD_REGISTER: u16 = 1;
/// The key of `meta` and `ct`, and the base of `payload`.
const LOAD_KEY: u16 = 2;
const PAYLOAD_OFFSET: u16 = 3;
const PAYLOAD_LENGTH: u16 = 4;
const BITWISE_MASK: u16 = 4;
const BITWISE_XOR: u16 = 5;
/// `range` has the same operator and first operand.
const CMP_OPERATOR: u16 = 2;
const CMP_DATA: u16 = 3;
const RANGE_END: u16 = 4;
const LOOKUP_SET: u16 = 1;
const LOOKUP_DESTINATION: u16 = 3;
const LOOKUP_FLAGS: u16 = 5;

/// One step of a rule. All work on the first register, so concatenations are [`Self::Unknown`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Operation {
    Load(Operand),
    Bitwise {
        mask: Vec<u8>,
        xor: Vec<u8>,
    },
    /// Compares the register's first `length` bytes.
    Compare {
        length: usize,
        range: (Bound<Vec<u8>>, Bound<Vec<u8>>),
        is_inverted: bool,
    },
    InSet {
        set: String,
        is_inverted: bool,
    },
    /// A rejection counts as [`Verdict::Drop`].
    Verdict(Verdict),
    VerdictByMap(String),
    Unknown,
}

/// A property of a packet.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Operand {
    Family,
    Protocol,
    Mark,
    InputIndex,
    InputName,
    OutputIndex,
    OutputName,
    ConnectionState,
    ConnectionStatus,
    NetworkHeader(std::ops::Range<usize>),
    TransportHeader(std::ops::Range<usize>),
}

/// `None` for an expression that has no bearing on the packet's path.
pub(super) fn decode(expression: Attribute) -> Option<Operation> {
    let name = expression.get(EXPRESSION_NAME).text();
    let data = expression.get(EXPRESSION_DATA);
    let is_extension = |name: &str| data.get(EXTENSION_NAME).text() == name;
    let known = match &*name {
        "counter" | "log" => return None,
        "match" if is_extension("comment") => return None,
        "reject" => Some(Operation::Verdict(Verdict::Drop)),
        "target" if is_extension("REJECT") => Some(Operation::Verdict(Verdict::Drop)),
        "immediate" => Some(Operation::Verdict(data.get(IMMEDIATE_DATA).verdict()?)),
        "meta" | "ct" | "payload" => operand(&name, data).map(Operation::Load),
        "bitwise" => (value(data, BITWISE_MASK).zip(value(data, BITWISE_XOR)))
            .map(|(mask, xor)| Operation::Bitwise { mask, xor }),
        "cmp" | "range" => comparison(data),
        "lookup" => lookup(data),
        _ => None,
    };
    Some(known.unwrap_or(Operation::Unknown))
}

fn operand(name: &str, data: Attribute) -> Option<Operand> {
    if data.get(LOAD_REGISTER).number()?.cast_signed() != libc::NFT_REG_1 {
        return None;
    }
    let bytes = || {
        let start = data.get(PAYLOAD_OFFSET).number()? as usize;
        Some(start..start + data.get(PAYLOAD_LENGTH).number()? as usize)
    };
    let key = data.get(LOAD_KEY).number()?;
    Some(match (name, key.cast_signed()) {
        ("meta", libc::NFT_META_NFPROTO) => Operand::Family,
        ("meta", libc::NFT_META_L4PROTO) => Operand::Protocol,
        ("meta", libc::NFT_META_MARK) => Operand::Mark,
        ("meta", libc::NFT_META_IIF) => Operand::InputIndex,
        ("meta", libc::NFT_META_IIFNAME) => Operand::InputName,
        ("meta", libc::NFT_META_OIF) => Operand::OutputIndex,
        ("meta", libc::NFT_META_OIFNAME) => Operand::OutputName,
        ("ct", libc::NFT_CT_STATE) => Operand::ConnectionState,
        ("ct", libc::NFT_CT_STATUS) => Operand::ConnectionStatus,
        ("payload", _) if key == NETWORK_HEADER => Operand::NetworkHeader(bytes()?),
        ("payload", _) if key == TRANSPORT_HEADER => Operand::TransportHeader(bytes()?),
        _ => return None,
    })
}

fn comparison(data: Attribute) -> Option<Operation> {
    let operator = data.get(CMP_OPERATOR).number()?.cast_signed();
    let start = value(data, CMP_DATA)?;
    let end = value(data, RANGE_END).unwrap_or_else(|| start.clone());
    Some(Operation::Compare {
        length: start.len(),
        range: match operator {
            libc::NFT_CMP_EQ | libc::NFT_CMP_NEQ => (Included(start), Included(end)),
            libc::NFT_CMP_LT => (Unbounded, Excluded(end)),
            libc::NFT_CMP_LTE => (Unbounded, Included(end)),
            libc::NFT_CMP_GT => (Excluded(start), Unbounded),
            libc::NFT_CMP_GTE => (Included(start), Unbounded),
            _ => return None,
        },
        is_inverted: operator == libc::NFT_CMP_NEQ,
    })
}

fn lookup(data: Attribute) -> Option<Operation> {
    let set = data.get(LOOKUP_SET).text().into_owned();
    let is_inverted = data.get(LOOKUP_FLAGS).number() == Some(LOOKUP_INVERTED);
    match data.get(LOOKUP_DESTINATION).number().map(u32::cast_signed) {
        None => Some(Operation::InSet { set, is_inverted }),
        Some(libc::NFT_REG_VERDICT) => Some(Operation::VerdictByMap(set)),
        Some(_) => None,
    }
}

fn value(data: Attribute, kind: u16) -> Option<Vec<u8>> {
    let bytes = data.get(kind).get(DATA_VALUE).0;
    (!bytes.is_empty()).then(|| bytes.to_vec())
}

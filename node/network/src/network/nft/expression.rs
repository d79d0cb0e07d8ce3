//! Compiles a rule to the kernel's expressions, in the forms that `nft` produces and can list.
//!
//! The numbers are those of `linux/netfilter/nf_tables.h`.

use std::net::IpAddr;

use ipnet::{IpAdd, IpNet};
use netlink_packet_core::{DefaultNla, Emitable, NLA_F_NESTED};
use netlink_packet_netfilter::nftables::{
    self as wire, Bitwise, Cmp, DataAttribute, Expressions, Immediate, Lookup, Meta, MetaKey,
    Operator, Payload, Register, SetElementAttribute, SetElementFlags, SetFlags, VerdictAttribute,
};
use nix::libc::{NF_ACCEPT, NF_DROP};

use super::transaction::EncodedElement;
use super::{Field, Set, SetKind, Statement, Transaction, Tuple, Value, Verdict};
use crate::network::Family;
use crate::network::netfilter::family_number;

/// Every statement starts at the first 32-bit register.
const FIRST: Register = Register::Reg32_00;

const SOURCE_OFFSET_V4: u32 = 12;
const SOURCE_OFFSET_V6: u32 = 8;
pub(super) const NETWORK_HEADER: u32 = 1;
pub(super) const TRANSPORT_HEADER: u32 = 2;
pub(super) const LOOKUP_INVERTED: u32 = 1;

// The attributes and values of expressions that the netlink crate has no types for.
const DESTINATION_REGISTER: u16 = 1;
const BYTEORDER_SOURCE_REGISTER: u16 = 1;
const BYTEORDER_DESTINATION_REGISTER: u16 = 2;
const BYTEORDER_TO_NETWORK: (u16, u32) = (3, 1);
const BYTEORDER_LENGTH: u16 = 4;
const BYTEORDER_SIZE: u16 = 5;
const CT_KEY: u16 = 2;
const CT_SOURCE_REGISTER: u16 = 4;
const CT_STATE: (u16, u32) = (CT_KEY, 0);
const CT_DIRECTION: (u16, u32) = (CT_KEY, 1);
const CT_STATUS: (u16, u32) = (CT_KEY, 2);
const CT_MARK: (u16, u32) = (CT_KEY, 3);
const DYNSET_NAME: u16 = 1;
const DYNSET_UPDATE: (u16, u32) = (3, 1);
const DYNSET_KEY_REGISTER: u16 = 4;
const DYNSET_EXPRESSION: u16 = 7;
const EXPRESSION_NAME: u16 = 1;
const EXTHDR_TYPE: u16 = 2;
const EXTHDR_OFFSET: u16 = 3;
const EXTHDR_LENGTH: u16 = 4;
const EXTHDR_TCP_OPTION: (u16, u32) = (6, 1);
const EXTHDR_SOURCE_REGISTER: u16 = 7;
const FIB_OUTPUT_LINK: (u16, u32) = (2, 1);
const FIB_OF_SOURCE_AND_INPUT_LINK: (u16, u32) = (3, 1 | 8);
const FIB_ADDRESS_TYPE: (u16, u32) = (2, 3);
const FIB_OF_SOURCE: (u16, u32) = (3, 1);
const FIB_OF_DESTINATION: (u16, u32) = (3, 2);
const MASQ_FULLY_RANDOM: (u16, u32) = (1, 0x10);
const NAT_DESTINATION: (u16, u32) = (1, 1);
const NAT_FAMILY: u16 = 2;
const NAT_ADDRESS_REGISTER: u16 = 3;
const NAT_PORT_REGISTER: u16 = 5;
const NUMGEN_MODULUS: u16 = 2;
const NUMGEN_RANDOM: (u16, u32) = (3, 1);
const REJECT_WITH_ICMP: (u16, u32) = (1, 0);
const REJECT_WITH_RESET: (u16, u32) = (1, 1);
const REJECT_ICMP_CODE: u16 = 2;
const RT_TCP_MSS: (u16, u32) = (2, 3);
const TCP_OPTION_MSS: u8 = 2;

/// Adds the anonymous sets that the statement needs to `transaction`.
pub(super) fn compile(statement: &Statement, transaction: &mut Transaction) -> Vec<Expressions> {
    use Operator::{Equal, NotEqual};
    let named = |set: &String| vec![Lookup::Set(set.clone())];
    let to_verdict = Lookup::DestinationRegister(Register::Verdict);
    let to_first = Lookup::DestinationRegister(FIRST);
    let set_mark =
        || Expressions::Meta(vec![Meta::Key(MetaKey::Mark), Meta::SourceRegister(FIRST)]);
    match statement {
        Statement::Is(field, value) => test_number(*field, Equal, *value),
        Statement::IsNot(field, value) => test_number(*field, NotEqual, *value),
        Statement::Between(field, first, last) => vec![
            load(*field, FIRST),
            compare(Operator::GreatherThanEqual, encode(*field, *first)),
            compare(Operator::LessThanEqual, encode(*field, *last)),
        ],
        Statement::LinkIs(field, name) => test_link(*field, Equal, name),
        Statement::LinkIsNot(field, name) => test_link(*field, NotEqual, name),
        Statement::HasAnyBit(field, bits) => {
            masked(*field, *bits, 0, compare(NotEqual, encode(*field, 0)))
        }
        Statement::HasNoBit(field, bits) => {
            masked(*field, *bits, 0, compare(Equal, encode(*field, 0)))
        }
        Statement::Within(field, ranges) => test_ranges(*field, ranges, false, transaction),
        Statement::Outside(field, ranges) => test_ranges(*field, ranges, true, transaction),
        Statement::InSet(key, set) => lookup(key, named(set), Lookup::Flags(0)),
        Statement::Remember(field, set) => update_set(&[*field], set, None),
        Statement::Count(key, set) => update_set(key, set, Some(counter())),
        Statement::ClampMss(limit) => clamp_mss(*limit),
        Statement::SetMarkBits(bits) => masked(Field::Mark, !bits, *bits, set_mark()),
        Statement::FlipMarkBits(bits) => masked(Field::Mark, u32::MAX, *bits, set_mark()),
        Statement::SetConnectionMarkBits(bits) => {
            let store = untyped("ct", &[CT_MARK, (CT_SOURCE_REGISTER, FIRST.into())], None);
            masked(Field::ConnectionMark, !bits, *bits, store)
        }
        Statement::NoTrack => vec![untyped("notrack", &[], None)],
        Statement::Masquerade => vec![untyped("masq", &[MASQ_FULLY_RANDOM], None)],
        Statement::Dnat(endpoint) => {
            let family = Family::of(endpoint.ip());
            let address = Value::Tuple(endpoint.ip().into());
            let port = Value::Tuple(Tuple::default().port(endpoint.port()));
            let second = after(FIRST, Field::Destination(family));
            dnat(
                family,
                vec![immediate(FIRST, address), immediate(second, port)],
            )
        }
        Statement::DnatByMap(family, key, map) => dnat(*family, lookup(key, named(map), to_first)),
        Statement::DnatAtRandom(family, endpoints) => {
            let values = endpoints.iter().copied().map(Value::from);
            let kind = SetKind::Endpoints(*family);
            dnat(*family, choose(kind, values, to_first, transaction))
        }
        Statement::RejectWithReset => vec![untyped("reject", &[REJECT_WITH_RESET], None)],
        Statement::RejectAsUnreachable(family) => {
            let port_unreachable = match family {
                Family::V4 => 3,
                Family::V6 => 4,
            };
            let code = DefaultNla::new(REJECT_ICMP_CODE, vec![port_unreachable]);
            vec![untyped("reject", &[REJECT_WITH_ICMP], Some(code))]
        }
        Statement::Verdict(verdict) => {
            vec![immediate(
                Register::Verdict,
                Value::Verdict(verdict.clone()),
            )]
        }
        Statement::VerdictByMap(key, map) => lookup(key, named(map), to_verdict),
        Statement::VerdictAtRandom(verdicts) => {
            let values = verdicts.iter().cloned().map(Value::Verdict);
            choose(SetKind::Verdicts, values, to_verdict, transaction)
        }
    }
}

pub(super) fn element(key: Tuple, value: Option<Value>) -> EncodedElement {
    let mut element = vec![SetElementAttribute::Key(DataAttribute::Value(key.0))];
    element.extend(value.map(data).map(SetElementAttribute::Data));
    element
}

fn data(value: Value) -> DataAttribute {
    let (code, chain) = match value {
        Value::Tuple(tuple) => return DataAttribute::Value(tuple.0),
        Value::Verdict(Verdict::Accept) => (wire::Verdict::Other(NF_ACCEPT as u32), None),
        Value::Verdict(Verdict::Drop) => (wire::Verdict::Other(NF_DROP as u32), None),
        Value::Verdict(Verdict::Return) => (wire::Verdict::Return, None),
        Value::Verdict(Verdict::Jump(chain)) => (wire::Verdict::Jump, Some(chain)),
        Value::Verdict(Verdict::Goto(chain)) => (wire::Verdict::Goto, Some(chain)),
    };
    let mut verdict = vec![VerdictAttribute::Code(code)];
    verdict.extend(chain.map(VerdictAttribute::Chain));
    DataAttribute::Verdict(verdict)
}

fn untyped(
    name: &str,
    numbers: &[(u16, u32)],
    other: impl IntoIterator<Item = DefaultNla>,
) -> Expressions {
    let encode = |(kind, value): &(u16, u32)| DefaultNla::new(*kind, value.to_be_bytes().into());
    Expressions::Other {
        expression_type: name.into(),
        attributes: numbers.iter().map(encode).chain(other).collect(),
    }
}

/// The register that follows `field` in a concatenation.
fn after(register: Register, field: Field) -> Register {
    (u32::from(register) + field.size_bytes().div_ceil(4)).into()
}

fn load(field: Field, register: Register) -> Expressions {
    let meta = |key| Expressions::Meta(vec![Meta::Key(key), Meta::DestinationRegister(register)]);
    let payload = |base, offset| {
        Expressions::Payload(vec![
            Payload::DestinationRegister(register),
            Payload::Base(base),
            Payload::Offset(offset),
            Payload::Len(field.size_bytes()),
        ])
    };
    let to = (DESTINATION_REGISTER, register.into());
    match field {
        Field::Family => meta(MetaKey::Nfproto),
        Field::Source(Family::V4) => payload(NETWORK_HEADER, SOURCE_OFFSET_V4),
        Field::Source(Family::V6) => payload(NETWORK_HEADER, SOURCE_OFFSET_V6),
        Field::Destination(Family::V4) => payload(NETWORK_HEADER, 16),
        Field::Destination(Family::V6) => payload(NETWORK_HEADER, 24),
        Field::SourceType => untyped("fib", &[to, FIB_ADDRESS_TYPE, FIB_OF_SOURCE], None),
        Field::DestinationType => untyped("fib", &[to, FIB_ADDRESS_TYPE, FIB_OF_DESTINATION], None),
        Field::Protocol => meta(MetaKey::L4Proto),
        Field::SourcePort | Field::IcmpType => payload(TRANSPORT_HEADER, 0),
        Field::DestinationPort => payload(TRANSPORT_HEADER, 2),
        Field::TcpFlags => payload(TRANSPORT_HEADER, 13),
        Field::VxlanId => payload(TRANSPORT_HEADER, 12),
        Field::InputLink => meta(MetaKey::Iif),
        Field::InputLinkName => meta(MetaKey::Iifname),
        Field::OutputLinkName => meta(MetaKey::Oifname),
        Field::ReversePath => untyped(
            "fib",
            &[to, FIB_OUTPUT_LINK, FIB_OF_SOURCE_AND_INPUT_LINK],
            None,
        ),
        Field::Mark => meta(MetaKey::Mark),
        Field::ConnectionDirection => untyped("ct", &[to, CT_DIRECTION], None),
        Field::ConnectionMark => untyped("ct", &[to, CT_MARK], None),
        Field::ConnectionState => untyped("ct", &[to, CT_STATE], None),
        Field::ConnectionStatus => untyped("ct", &[to, CT_STATUS], None),
        Field::Random(n) => untyped("numgen", &[to, NUMGEN_RANDOM, (NUMGEN_MODULUS, n)], None),
    }
}

fn immediate(register: Register, value: Value) -> Expressions {
    let to = Immediate::DestinationRegister(register);
    Expressions::Immediate(vec![to, Immediate::Data(data(value))])
}

fn compare(operator: Operator, value: Vec<u8>) -> Expressions {
    let value = Cmp::Data(DataAttribute::Value(value));
    Expressions::Cmp(vec![Cmp::SourceRegister(FIRST), Cmp::Op(operator), value])
}

fn bitwise(mask: Vec<u8>, xor: Vec<u8>) -> Expressions {
    Expressions::Bitwise(vec![
        Bitwise::SourceRegister(FIRST),
        Bitwise::DestinationRegister(FIRST),
        Bitwise::Length(mask.len() as u32),
        Bitwise::Mask(DataAttribute::Value(mask)),
        Bitwise::Xor(DataAttribute::Value(xor)),
    ])
}

/// Passes `field & mask ^ xor` to `consumer`.
fn masked(field: Field, mask: u32, xor: u32, consumer: Expressions) -> Vec<Expressions> {
    let (mask, xor) = (encode(field, mask), encode(field, xor));
    vec![load(field, FIRST), bitwise(mask, xor), consumer]
}

fn encode(field: Field, number: u32) -> Vec<u8> {
    match field.size_bytes() as usize {
        // These come from the packet; the wider numbers are the kernel's own.
        size @ 1..4 => number.to_be_bytes()[4 - size..].to_vec(),
        _ => number.to_ne_bytes().into(),
    }
}

fn test_number(field: Field, operator: Operator, number: u32) -> Vec<Expressions> {
    vec![load(field, FIRST), compare(operator, encode(field, number))]
}

fn test_link(field: Field, operator: Operator, name: &str) -> Vec<Expressions> {
    let value = match name.strip_suffix('*') {
        Some(prefix) => prefix.as_bytes().to_vec(),
        None => Tuple::link(name).0,
    };
    vec![load(field, FIRST), compare(operator, value)]
}

fn test_ranges(
    field: Field,
    ranges: &[IpNet],
    is_inverted: bool,
    transaction: &mut Transaction,
) -> Vec<Expressions> {
    let (operator, flags) = match is_inverted {
        true => (Operator::NotEqual, LOOKUP_INVERTED),
        false => (Operator::Equal, 0),
    };
    if let [range] = ranges {
        let mut expressions = vec![load(field, FIRST)];
        let network = Tuple::from(range.network()).0;
        if range.prefix_len() < range.max_prefix_len() {
            expressions.push(bitwise(
                Tuple::from(range.netmask()).0,
                vec![0; network.len()],
            ));
        }
        expressions.push(compare(operator, network));
        return expressions;
    }
    let elements = boundaries(ranges).into_iter().map(|(address, is_end)| {
        let mut element = element(address.into(), None);
        element.extend(is_end.then_some(SetElementAttribute::Flags(SetElementFlags::IntervalEnd)));
        element
    });
    let set = Set {
        name: "__set%d".into(),
        key: vec![field],
        kind: SetKind::Plain,
    };
    let set = transaction.add_anonymous(&set, SetFlags::Interval, elements.collect());
    lookup(&[field], set, Lookup::Flags(flags))
}

/// The elements of an interval set: each address at which an interval starts (`false`), or at
/// which a gap does (`true`).
fn boundaries(ranges: &[IpNet]) -> Vec<(IpAddr, bool)> {
    let zero = |range: &IpNet| (Family::of(range.addr()).unspecified(), true);
    let mut boundaries = Vec::from_iter(ranges.first().map(zero));
    for range in ranges {
        let is_adjacent = boundaries.pop_if(|gap| gap.0 == range.network()).is_some();
        if !is_adjacent || boundaries.is_empty() {
            boundaries.push((range.network(), false));
        }
        let next: IpAddr = match range.broadcast() {
            IpAddr::V4(last) => last.saturating_add(1).into(),
            IpAddr::V6(last) => last.saturating_add(1).into(),
        };
        if next != range.broadcast() {
            boundaries.push((next, true));
        }
    }
    boundaries
}

fn load_all(key: &[Field]) -> Vec<Expressions> {
    let (mut expressions, mut register) = (Vec::new(), FIRST);
    for field in key {
        expressions.push(load(*field, register));
        register = after(register, *field);
    }
    expressions
}

/// Adds or refreshes an element, which may have an expression of its own.
fn update_set(key: &[Field], set: &str, expression: Option<DefaultNla>) -> Vec<Expressions> {
    let name = DefaultNla::new(DYNSET_NAME, format!("{set}\0").into_bytes());
    let numbers = [DYNSET_UPDATE, (DYNSET_KEY_REGISTER, FIRST.into())];
    let mut expressions = load_all(key);
    expressions.push(untyped(
        "dynset",
        &numbers,
        [name].into_iter().chain(expression),
    ));
    expressions
}

fn counter() -> DefaultNla {
    let name = DefaultNla::new(EXPRESSION_NAME, b"counter\0".to_vec());
    let mut bytes = vec![0; name.buffer_len()];
    name.emit(&mut bytes);
    DefaultNla::new(DYNSET_EXPRESSION | NLA_F_NESTED, bytes)
}

fn clamp_mss(limit: Option<u16>) -> Vec<Expressions> {
    let first = u32::from(FIRST);
    let to_network_order = [
        (BYTEORDER_SOURCE_REGISTER, first),
        (BYTEORDER_DESTINATION_REGISTER, first),
        BYTEORDER_TO_NETWORK,
        (BYTEORDER_LENGTH, 2),
        (BYTEORDER_SIZE, 2),
    ];
    let mut expressions = match limit {
        Some(mss) => vec![immediate(
            FIRST,
            Value::Tuple(Tuple(mss.to_be_bytes().into())),
        )],
        None => vec![
            untyped("rt", &[(DESTINATION_REGISTER, first), RT_TCP_MSS], None),
            untyped("byteorder", &to_network_order, None),
        ],
    };
    let place = [
        EXTHDR_TCP_OPTION,
        (EXTHDR_OFFSET, 2),
        (EXTHDR_LENGTH, 2),
        (EXTHDR_SOURCE_REGISTER, first),
    ];
    let option = DefaultNla::new(EXTHDR_TYPE, vec![TCP_OPTION_MSS]);
    expressions.push(untyped("exthdr", &place, Some(option)));
    expressions
}

fn lookup(key: &[Field], mut set: Vec<Lookup>, mode: Lookup) -> Vec<Expressions> {
    let mut expressions = load_all(key);
    set.extend([Lookup::SourceRegister(FIRST), mode]);
    expressions.push(Expressions::Lookup(set));
    expressions
}

/// Loads one of `values` at random.
fn choose(
    kind: SetKind,
    values: impl Iterator<Item = Value>,
    destination: Lookup,
    transaction: &mut Transaction,
) -> Vec<Expressions> {
    let numbered = |(n, value): (u32, _)| element(Tuple(n.to_ne_bytes().into()), Some(value));
    let elements: Vec<_> = (0..).zip(values).map(numbered).collect();
    let key = vec![Field::Random(elements.len() as u32)];
    let map = Set {
        name: "__map%d".into(),
        key,
        kind,
    };
    let reference = transaction.add_anonymous(&map, SetFlags::empty(), elements);
    lookup(&map.key, reference, destination)
}

/// Translates to the address and port that `expressions` load.
fn dnat(family: Family, mut expressions: Vec<Expressions>) -> Vec<Expressions> {
    let port = after(FIRST, Field::Destination(family));
    let numbers = [
        NAT_DESTINATION,
        (NAT_FAMILY, family_number(Some(family)).into()),
        (NAT_ADDRESS_REGISTER, FIRST.into()),
        (NAT_PORT_REGISTER, port.into()),
    ];
    expressions.push(untyped("nat", &numbers, None));
    expressions
}

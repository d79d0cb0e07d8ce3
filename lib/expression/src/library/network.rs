//! IP addresses and CIDR blocks, parsed as strictly as Go's `netip` does.

use std::net::IpAddr;

use api::values::go::quote;
use api::values::ip::Cidr;

use super::{Catalog, Opaque, Run};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::value::Value;

const BAD_BLOCK: &str = "network address parse error during conversion from string";

/// An address that may have a zone; the error is that of `netip.ParseAddr`.
fn parse_address(text: &str) -> Result<IpAddr, String> {
    let plain = match text.split_once('%') {
        Some((plain, zone)) if plain.contains(':') && !zone.is_empty() => plain,
        _ => text,
    };
    plain.parse().map_err(|_| {
        let fields = || text.split('.');
        let problem = match text.chars().find(|c| matches!(c, '.' | ':')) {
            Some('.') if fields().any(|field| !field.bytes().all(|b| b.is_ascii_digit())) => {
                "unexpected character"
            }
            Some('.') if fields().any(str::is_empty) => "IPv4 field must have at least one digit",
            Some('.') if fields().any(|field| field.len() > 1 && field.starts_with('0')) => {
                "IPv4 field has octet with leading zero"
            }
            Some('.') if fields().any(|field| field.parse::<u8>().is_err()) => {
                "IPv4 field has value >255"
            }
            Some('.') if fields().count() < 4 => "IPv4 address too short",
            Some('.') => "IPv4 address too long",
            _ => "unable to parse IP",
        };
        format!("ParseAddr({}): {problem}", quote(text))
    })
}

fn reject_mapped(address: IpAddr, text: &str) -> Result<IpAddr, String> {
    match address.to_canonical() == address {
        true => Ok(address),
        false => Err(format!(
            "IPv4-mapped IPv6 address {} is not allowed",
            quote(text)
        )),
    }
}

fn parse_ip(text: &str) -> Result<IpAddr, String> {
    let address = parse_address(text).map_err(|error| {
        format!(
            "IP Address {} parse error during conversion from string: {error}",
            quote(text)
        )
    })?;
    if text.contains('%') {
        return Err(format!(
            "IP address {} with zone value is not allowed",
            quote(text)
        ));
    }
    reject_mapped(address, text)
}

fn parse_block(text: &str) -> Result<Cidr, String> {
    let wrong =
        |problem: &str| format!("{BAD_BLOCK}: netip.ParsePrefix({}): {problem}", quote(text));
    let (head, bits) = text.rsplit_once('/').ok_or_else(|| wrong("no '/'"))?;
    let address = parse_address(head).map_err(|error| wrong(&error))?;
    if head.contains('%') {
        return Err(wrong("IPv6 zones cannot be present in a prefix"));
    }
    let number = bits
        .parse::<u32>()
        .ok()
        .filter(|number| number.to_string() == bits);
    let number = number.ok_or_else(|| wrong(&format!("bad bits after slash: {}", quote(bits))))?;
    let most = if address.is_ipv4() { 32 } else { 128 };
    let bits = u8::try_from(number).ok().filter(|bits| *bits <= most);
    let bits = bits.ok_or_else(|| wrong("prefix length out of range"))?;
    reject_mapped(address, text).map(|address| Cidr { address, bits })
}

/// An address, or its text.
fn ip(value: &Value<'_>) -> Result<IpAddr> {
    match value.opaque() {
        Some(Opaque::Ip(address)) => Ok(*address),
        _ => parse_ip(value.text()?).map_err(Error::Failed),
    }
}

/// A block, or its text.
fn block(value: &Value<'_>) -> Result<Cidr> {
    match value.opaque() {
        Some(Opaque::Cidr(block)) => Ok(*block),
        _ => parse_block(value.text()?)
            .map_err(|error| Error::Failed(format!("{BAD_BLOCK}: {error}"))),
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets().starts_with(&[224, 0, 0]),
        IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
    }
}

fn is_global(address: IpAddr) -> bool {
    let is_special = address.is_unspecified() || address.is_loopback() || address.is_multicast();
    !is_special && !is_link_local(address) && address != IpAddr::from([255_u8; 4])
}

fn contains(block: Cidr, address: IpAddr) -> bool {
    block.address.is_ipv4() == address.is_ipv4()
        && Cidr { address, ..block }.network() == block.network()
}

pub(super) fn declare_addresses(c: &mut Catalog) {
    c.global("ip", "string -> IP", Cost::Parse(1), |a, _| {
        Ok(Opaque::Ip(ip(&a[0])?).into())
    });
    c.global("isIP", "string -> bool", Cost::Parse(1), |a, _| {
        Ok(ip(&a[0]).is_ok().into())
    });
    c.global(
        "ip.isCanonical",
        "string -> bool",
        Cost::Parse(2),
        |a, _| Ok((ip(&a[0])?.to_string() == a[0].text()?).into()),
    );
    c.global("string", "IP -> string", Cost::One, |a, _| {
        Ok(ip(&a[0])?.to_string().into())
    });
    c.member("family", "IP -> int", Cost::One, |a, _| {
        Ok(Value::Int(if ip(&a[0])?.is_ipv4() { 4 } else { 6 }))
    });
    let tests: [(_, Run); 5] = [
        ("isUnspecified", |a, _| {
            Ok(ip(&a[0])?.is_unspecified().into())
        }),
        ("isLoopback", |a, _| Ok(ip(&a[0])?.is_loopback().into())),
        ("isLinkLocalMulticast", |a, _| {
            Ok(is_link_local_multicast(ip(&a[0])?).into())
        }),
        ("isLinkLocalUnicast", |a, _| {
            Ok(is_link_local(ip(&a[0])?).into())
        }),
        ("isGlobalUnicast", |a, _| Ok(is_global(ip(&a[0])?).into())),
    ];
    for (name, run) in tests {
        c.member(name, "IP -> bool", Cost::One, run);
    }
}

pub(super) fn declare_blocks(c: &mut Catalog) {
    c.global("cidr", "string -> CIDR", Cost::Parse(1), |a, _| {
        Ok(Opaque::Cidr(block(&a[0])?).into())
    });
    c.global("isCIDR", "string -> bool", Cost::Parse(1), |a, _| {
        Ok(block(&a[0]).is_ok().into())
    });
    c.global("string", "CIDR -> string", Cost::One, |a, _| {
        let Cidr { address, bits } = block(&a[0])?;
        Ok(format!("{address}/{bits}").into())
    });
    for (parses, address, other) in [(true, "string", "string"), (false, "IP", "CIDR")] {
        c.member(
            "containsIP",
            &format!("CIDR, {address} -> bool"),
            Cost::Network(false, parses),
            |a, _| Ok(contains(block(&a[0])?, ip(&a[1])?).into()),
        );
        c.member(
            "containsCIDR",
            &format!("CIDR, {other} -> bool"),
            Cost::Network(true, parses),
            |a, _| {
                let (outer, inner) = (block(&a[0])?, block(&a[1])?);
                Ok((outer.bits <= inner.bits && contains(outer, inner.address)).into())
            },
        );
    }
    c.member("ip", "CIDR -> IP", Cost::One, |a, _| {
        Ok(Opaque::Ip(block(&a[0])?.address).into())
    });
    c.member("prefixLength", "CIDR -> int", Cost::One, |a, _| {
        Ok(Value::Int(block(&a[0])?.bits.into()))
    });
    c.member("masked", "CIDR -> CIDR", Cost::One, |a, _| {
        let block = block(&a[0])?;
        let address = block.network();
        Ok(Opaque::Cidr(Cidr { address, ..block }).into())
    });
}

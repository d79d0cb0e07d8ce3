//! URLs, parsed as Go's `net/url` does, which accepts and preserves more than the WHATWG standard.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::Ipv6Addr;

use api::values::go::quote;

use super::{Catalog, Opaque, Run};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{Entries, List, Value};

/// The parts of a URL.
#[derive(Default, PartialEq)]
pub struct Url {
    scheme: String,
    /// The rest of `mailto:a@b`.
    opaque: String,
    user: Option<String>,
    /// With its port, unescaped.
    host: String,
    /// Escaped.
    path: String,
    query: Option<String>,
    fragment: String,
}

fn is_plain(byte: u8, others: &str) -> bool {
    byte.is_ascii_alphanumeric()
        || b"-_.~$&+,;=:".contains(&byte)
        || others.as_bytes().contains(&byte)
}

fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let (mut bytes, mut rest) = (Vec::new(), text);
    while let Some(at) = rest.find('%') {
        bytes.extend_from_slice(&rest.as_bytes()[..at]);
        let escape = &rest[at..rest.ceil_char_boundary(at + 3)];
        let is_valid =
            escape.len() == 3 && escape.bytes().skip(1).all(|byte| byte.is_ascii_hexdigit());
        let byte = u8::from_str_radix(&escape[1..], 16)
            .ok()
            .filter(|_| is_valid);
        bytes.push(byte.ok_or_else(|| format!("invalid URL escape {}", quote(escape)))?);
        rest = &rest[at + 3..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

fn unescaped_text(text: &str) -> Result<String, String> {
    unescape(text).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// The path as it was written if that is a valid encoding, else its default encoding.
fn escaped_path(path: &str) -> Result<String, String> {
    let bytes = unescape(path)?;
    if path.bytes().all(|byte| is_plain(byte, "/@!'()*[]%")) {
        return Ok(path.to_string());
    }
    let mut escaped = String::new();
    for byte in bytes {
        let _ = match is_plain(byte, "/@") {
            true => escaped.write_char(byte.into()),
            false => write!(escaped, "%{byte:02X}"),
        };
    }
    Ok(escaped)
}

fn is_port(text: &str) -> bool {
    let digits = text.strip_prefix(':');
    text.is_empty() || digits.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

fn parse_host(host: &str) -> Result<String, String> {
    let (name, port) = match host.strip_prefix('[') {
        Some(rest) => rest.rsplit_once(']').ok_or("missing ']' in host")?,
        None => host.split_at(host.rfind(':').unwrap_or(host.len())),
    };
    if !is_port(port) {
        return Err(format!("invalid port {} after host", quote(port)));
    }
    if let Some(byte) = host
        .bytes()
        .find(|byte| byte.is_ascii() && !is_plain(*byte, "!'()*[]<>\"%"))
    {
        return Err(format!(
            "invalid character {} in host name",
            quote(&char::from(byte).to_string())
        ));
    }
    let unescaped = unescaped_text(host)?;
    let address = name.split("%25").next().unwrap_or_default();
    if host.starts_with('[') && address.parse::<Ipv6Addr>().is_err() {
        return Err("invalid IP-literal".to_string());
    }
    // Only bytes beyond ASCII, and the percent sign, may be escaped.
    let is_ascii = |escape: &&str| escape.as_bytes()[1] < b'8' && *escape != "%25";
    let mut escapes = address
        .match_indices('%')
        .filter_map(|(at, _)| address.get(at..at + 3));
    match escapes.find(is_ascii) {
        Some(escape) => Err(format!("invalid URL escape {}", quote(escape))),
        None => Ok(unescaped),
    }
}

impl Url {
    /// An absolute URL or an absolute path; `#` is not special.
    pub(super) fn parse_request(text: &str) -> Result<Self, String> {
        Self::parts(text, true).map_err(|problem| format!("parse {}: {problem}", quote(text)))
    }

    fn parse(text: &str) -> Result<Self, String> {
        Self::parse_request(text)?;
        let (head, fragment) = text.split_once('#').unwrap_or((text, ""));
        let wrong = |problem| format!("parse {}: {problem}", quote(text));
        let fragment = unescaped_text(fragment).map_err(wrong)?;
        Ok(Self {
            fragment,
            ..Self::parts(head, false).map_err(wrong)?
        })
    }

    fn parts(text: &str, is_request: bool) -> Result<Self, String> {
        let mut url = Self::default();
        let in_scheme = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
        let mut rest = match text.split_once(':') {
            _ if text.bytes().any(|byte| byte.is_ascii_control()) => {
                return Err("net/url: invalid control character in URL".into());
            }
            _ if text.is_empty() => return Err("empty url".into()),
            Some(("", _)) => return Err("missing protocol scheme".into()),
            Some((scheme, rest))
                if scheme.as_bytes()[0].is_ascii_alphabetic() && scheme.chars().all(in_scheme) =>
            {
                url.scheme = scheme.to_ascii_lowercase();
                rest
            }
            _ => text,
        };
        if let Some((head, query)) = rest.split_once('?') {
            (rest, url.query) = (head, Some(query.to_string()));
        }
        let has_scheme = !url.scheme.is_empty();
        match rest.strip_prefix("//") {
            Some(after) if has_scheme || !(is_request || after.starts_with('/')) => {
                let authority;
                (authority, rest) = after.split_at(after.find('/').unwrap_or(after.len()));
                url.set_authority(authority)?;
            }
            _ if rest.starts_with('/') || text == "*" => {}
            _ if has_scheme => url.opaque = std::mem::take(&mut rest).to_string(),
            _ => return Err("invalid URI for request".into()),
        }
        url.path = escaped_path(rest)?;
        Ok(url)
    }

    fn set_authority(&mut self, authority: &str) -> Result<(), String> {
        let (user, host) = authority
            .rsplit_once('@')
            .map_or((None, authority), |(user, host)| (Some(user), host));
        self.host = parse_host(host)?;
        if user.is_some_and(|user| !user.bytes().all(|byte| is_plain(byte, "!'()*%@"))) {
            return Err("net/url: invalid userinfo".into());
        }
        self.user = user.map(unescaped_text).transpose()?;
        Ok(())
    }

    /// The host without brackets, and the port.
    fn host_and_port(&self) -> (&str, &str) {
        let colon = self.host.rfind(':').filter(|at| is_port(&self.host[*at..]));
        let (name, port) = colon.map_or((&*self.host, ""), |at| {
            (&self.host[..at], &self.host[at + 1..])
        });
        let bare = name
            .strip_prefix('[')
            .and_then(|name| name.strip_suffix(']'));
        (bare.unwrap_or(name), port)
    }

    pub(super) fn byte_len(&self) -> usize {
        let texts = [
            &self.scheme,
            &self.opaque,
            &self.host,
            &self.path,
            &self.fragment,
        ];
        texts
            .into_iter()
            .chain(&self.user)
            .chain(&self.query)
            .map(String::len)
            .sum()
    }
}

fn url<'v>(value: &'v Value<'_>) -> Result<&'v Url> {
    match value.opaque() {
        Some(Opaque::Url(url)) => Ok(url),
        _ => Err(Error::no_overload()),
    }
}

/// Malformed pairs are skipped.
fn query<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let mut by_key = BTreeMap::<String, Vec<Value<'a>>>::new();
    for pair in url(&args[0])?
        .query
        .iter()
        .flat_map(|query| query.split('&'))
    {
        meter.allocate(128 + pair.len())?;
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let decoded = [key, value].map(|text| unescaped_text(&text.replace('+', " ")));
        if let [Ok(key), Ok(value)] = decoded
            && !pair.is_empty()
            && !pair.contains(';')
        {
            by_key.entry(key).or_default().push(value.into());
        }
    }
    let mut entries = Entries::default();
    for (key, values) in by_key {
        entries.insert(key.into(), List::build(values)?, meter)?;
    }
    Ok(entries.into())
}

pub(super) fn declare(c: &mut Catalog) {
    c.global(
        "url",
        "string -> URL",
        Cost::Transform,
        |a, _| match Url::parse(a[0].text()?) {
            Ok(url) => Ok(Opaque::Url(Box::new(url)).into()),
            Err(error) => Err(Error::Failed(format!(
                "URL parse error during conversion from string: {error}"
            ))),
        },
    );
    c.global("isURL", "string -> bool", Cost::One, |a, meter| {
        meter.spend(a[0].byte_len())?;
        Ok(Url::parse_request(a[0].text()?).is_ok().into())
    });
    let parts: [(_, Run); 5] = [
        ("getScheme", |a, _| Ok(url(&a[0])?.scheme.clone().into())),
        ("getHost", |a, _| Ok(url(&a[0])?.host.clone().into())),
        ("getHostname", |a, _| {
            Ok(url(&a[0])?.host_and_port().0.to_string().into())
        }),
        ("getPort", |a, _| {
            Ok(url(&a[0])?.host_and_port().1.to_string().into())
        }),
        ("getEscapedPath", |a, _| Ok(url(&a[0])?.path.clone().into())),
    ];
    for (name, run) in parts {
        c.member(name, "URL -> string", Cost::One, run);
    }
    c.member(
        "getQuery",
        "URL -> map(string, list(string))",
        Cost::One,
        query,
    );
}

//! URLs as Go's `net/url` reads them, which accepts and preserves more than the WHATWG standard. Validation, CEL and
//! the HTTP client all parse here, so the host that was checked is the host that is dialled. [`crate::query`] decodes
//! queries.

use std::fmt::{self, Write};
use std::net::Ipv6Addr;

use crate::values::go::quote;

/// What a host may hold unescaped, besides what [`is_plain`] always allows.
const IN_HOST: &str = "!'()*[]<>\"";

/// The parts of a URL. Those that it lacks are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Url {
    /// In lower case.
    pub scheme: String,
    /// The rest of `mailto:a@b`.
    pub opaque: String,
    /// `USER` or `USER:PASSWORD`, escaped.
    pub user: Option<String>,
    /// With its port, unescaped.
    pub host: String,
    /// Escaped.
    pub path: String,
    /// As written, without the question mark.
    pub query: Option<String>,
    /// Unescaped.
    pub fragment: String,
}

/// A text that is not a URL. The message quotes the text, with any password in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UrlError {
    text: String,
    /// What is wrong with it.
    pub problem: Problem,
}

/// What makes a URL invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// It has an ASCII control character.
    Control,
    /// A request's target is empty.
    Empty,
    /// It starts with a colon.
    MissingScheme,
    /// A request's target is a relative path.
    Relative,
    /// A relative path starts with what could be taken for a scheme.
    ColonInPath,
    /// This escape is malformed, or not allowed where it is.
    Escape(String),
    /// The user or password has a character that must be escaped.
    User,
    /// The host has this character.
    InHost(char),
    /// An IPv6 address lacks its closing bracket.
    Bracket,
    /// Brackets hold something else than an IPv6 address, or follow something.
    IpLiteral,
    /// This follows the host, and is not a port.
    Port(String),
}

impl Url {
    /// Parses an absolute or a relative reference, as `url.Parse` does.
    ///
    /// # Errors
    ///
    /// See [`Problem`].
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let (head, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = Self::parts(head, false).map_err(|problem| problem.of(head))?;
        let fragment = unescape(fragment).map_err(|problem| problem.of(text))?;
        Ok(Self {
            fragment: lossy(fragment),
            ..url
        })
    }

    /// Parses an absolute URL or an absolute path, as `url.ParseRequestURI` does: `#` is not special.
    ///
    /// # Errors
    ///
    /// See [`Problem`].
    pub fn parse_request(text: &str) -> Result<Self, UrlError> {
        Self::parts(text, true).map_err(|problem| problem.of(text))
    }

    /// The host without brackets, and the port.
    pub fn host_and_port(&self) -> (&str, &str) {
        let colon = self.host.rfind(':').filter(|at| is_port(&self.host[*at..]));
        let (name, port) = colon.map_or((&*self.host, ""), |at| {
            (&self.host[..at], &self.host[at + 1..])
        });
        let bare = name
            .strip_prefix('[')
            .and_then(|name| name.strip_suffix(']'));
        (bare.unwrap_or(name), port)
    }

    /// The port to dial: the one given, or else the scheme's, which is 443 if unknown. `None` if it is out of range.
    pub fn port_or_default(&self) -> Option<u16> {
        match (self.host_and_port().1, &*self.scheme) {
            ("", "http") => Some(80),
            ("", "socks5") => Some(1080),
            ("", _) => Some(443),
            (port, _) => port.parse().ok(),
        }
    }

    /// Whether there is anything after a question mark.
    pub fn has_query(&self) -> bool {
        self.query.as_ref().is_some_and(|query| !query.is_empty())
    }

    /// The size of all parts.
    pub fn byte_len(&self) -> usize {
        let texts = [
            &self.scheme,
            &self.opaque,
            &self.host,
            &self.path,
            &self.fragment,
        ];
        let texts = texts.into_iter().chain(&self.user).chain(&self.query);
        texts.map(String::len).sum()
    }

    fn parts(text: &str, is_request: bool) -> Result<Self, Problem> {
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return Err(Problem::Control);
        }
        let (scheme, authority, rest) = split_with(text, is_request);
        let (path, query) = match rest.split_once('?') {
            Some((path, query)) => (path, Some(query)),
            None => (rest, None),
        };
        let mut url = Self {
            scheme: scheme.unwrap_or_default().to_ascii_lowercase(),
            query: query.map(String::from),
            ..Self::default()
        };
        match authority {
            Some(authority) => url.set_authority(authority)?,
            None if path.starts_with('/') || text == "*" => {}
            None if scheme.is_some() => {
                url.opaque = path.to_string();
                return Ok(url);
            }
            None if text.starts_with(':') => return Err(Problem::MissingScheme),
            None if is_request && text.is_empty() => return Err(Problem::Empty),
            None if is_request => return Err(Problem::Relative),
            None if path.split('/').take(1).any(|first| first.contains(':')) => {
                return Err(Problem::ColonInPath);
            }
            None => {}
        }
        url.path = escaped_path(path)?;
        Ok(url)
    }

    fn set_authority(&mut self, authority: &str) -> Result<(), Problem> {
        let (user, host) = match authority.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, authority),
        };
        self.host = lossy(parse_host(&self.scheme, host)?);
        if let Some(user) = user {
            if !user.bytes().all(|byte| is_plain(byte, "!'()*%@")) {
                return Err(Problem::User);
            }
            for part in user.splitn(2, ':') {
                unescape(part)?;
            }
        }
        self.user = user.map(String::from);
        Ok(())
    }
}

/// The scheme, the authority and the rest of a reference, as written. Nothing is validated.
pub fn split(reference: &str) -> (Option<&str>, Option<&str>, &str) {
    split_with(reference, false)
}

/// Decodes percent escapes.
///
/// # Errors
///
/// [`Problem::Escape`].
pub fn unescape(text: &str) -> Result<Vec<u8>, Problem> {
    unescape_with(text, |_, _| Ok(()))
}

impl Problem {
    fn of(self, text: &str) -> UrlError {
        UrlError {
            text: text.to_string(),
            problem: self,
        }
    }
}

impl std::error::Error for UrlError {}

impl fmt::Display for UrlError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "parse {}: {}", quote(&self.text), self.problem)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Control => out.write_str("net/url: invalid control character in URL"),
            Self::Empty => out.write_str("empty url"),
            Self::MissingScheme => out.write_str("missing protocol scheme"),
            Self::Relative => out.write_str("invalid URI for request"),
            Self::ColonInPath => out.write_str("first path segment in URL cannot contain colon"),
            Self::Escape(escape) => write!(out, "invalid URL escape {}", quote(escape)),
            Self::User => out.write_str("net/url: invalid userinfo"),
            Self::InHost(found) => {
                let found = quote(&found.to_string());
                write!(out, "invalid character {found} in host name")
            }
            Self::Bracket => out.write_str("missing ']' in host"),
            Self::IpLiteral => out.write_str("invalid IP-literal"),
            Self::Port(port) => write!(out, "invalid port {} after host", quote(port)),
        }
    }
}

fn split_with(text: &str, is_request: bool) -> (Option<&str>, Option<&str>, &str) {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && (scheme.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    };
    let (scheme, rest) = match text.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (Some(scheme), rest),
        _ => (None, text),
    };
    match rest.strip_prefix("//") {
        Some(rest) if scheme.is_some() || !(is_request || rest.starts_with('/')) => {
            let end = rest.find(|c: char| c == '/' || c == '?' || (c == '#' && !is_request));
            let (authority, rest) = rest.split_at(end.unwrap_or(rest.len()));
            (scheme, Some(authority), rest)
        }
        _ => (scheme, None, rest),
    }
}

/// `check` sees each byte, and its escape if it has one.
fn unescape_with(
    text: &str,
    check: impl Fn(u8, Option<&str>) -> Result<(), Problem>,
) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut at = 0;
    while let Some(&byte) = text.as_bytes().get(at) {
        let escape = (byte == b'%').then(|| &text[at..text.ceil_char_boundary(at + 3)]);
        let byte = match escape {
            Some(escape) => decode(escape).ok_or_else(|| Problem::Escape(escape.into()))?,
            None => byte,
        };
        check(byte, escape)?;
        bytes.push(byte);
        at += escape.map_or(1, str::len);
    }
    Ok(bytes)
}

fn decode(escape: &str) -> Option<u8> {
    let digits = &escape[1..];
    let is_valid = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u8::from_str_radix(digits, 16).ok().filter(|_| is_valid)
}

pub(crate) fn lossy(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

fn is_plain(byte: u8, others: &str) -> bool {
    byte.is_ascii_alphanumeric()
        || b"-_.~$&+,;=:".contains(&byte)
        || others.as_bytes().contains(&byte)
}

/// The path as it was written if that is a valid encoding, else its default encoding.
fn escaped_path(path: &str) -> Result<String, Problem> {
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

fn check_port(text: &str) -> Result<(), Problem> {
    match is_port(text) {
        true => Ok(()),
        false => Err(Problem::Port(text.into())),
    }
}

fn parse_host(scheme: &str, host: &str) -> Result<Vec<u8>, Problem> {
    match host.rfind('[') {
        Some(0) => parse_ip_literal(&host[1..]),
        Some(_) => Err(Problem::IpLiteral),
        None => {
            // The URLs of some databases list several hosts, each with a port.
            let colon = match scheme {
                "http" | "https" => host.find(':'),
                _ => host.rfind(':'),
            };
            check_port(&host[colon.unwrap_or(host.len())..])?;
            unescape_host(host, |byte| !byte.is_ascii())
        }
    }
}

/// What follows the opening bracket: `ADDRESS[%25ZONE]]`, and a port.
fn parse_ip_literal(rest: &str) -> Result<Vec<u8>, Problem> {
    let (literal, port) = rest.rsplit_once(']').ok_or(Problem::Bracket)?;
    check_port(port)?;
    let (address, zone) = literal.split_at(literal.find("%25").unwrap_or(literal.len()));
    unescape_host(address, |byte| !byte.is_ascii())?;
    let zone = unescape_host(zone, |byte| byte == b' ' || is_plain(byte, IN_HOST))?;
    if address.parse::<Ipv6Addr>().is_err() || zone == b"%" {
        return Err(Problem::IpLiteral);
    }
    Ok([
        b"[".as_slice(),
        address.as_bytes(),
        &zone,
        b"]",
        port.as_bytes(),
    ]
    .concat())
}

/// Only the percent sign, and what `may_be_escaped` allows, may be escaped.
fn unescape_host(text: &str, may_be_escaped: fn(u8) -> bool) -> Result<Vec<u8>, Problem> {
    unescape_with(text, |byte, escape| match escape {
        Some(escape) if byte != b'%' && !may_be_escaped(byte) => {
            Err(Problem::Escape(escape.into()))
        }
        None if byte.is_ascii() && !is_plain(byte, IN_HOST) => Err(Problem::InHost(byte.into())),
        _ => Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_what_follows_the_last_at_sign_of_the_authority() {
        for (text, host, port) in [
            ("https://a.example@b.example:1/c", "b.example", "1"),
            ("https://a.example#@b.example", "a.example", ""),
            ("https://a.example?@b.example", "a.example", ""),
            ("https://[fe80::1%25eth0]:2", "fe80::1%eth0", "2"),
            ("https:a.example", "", ""),
            ("///a.example", "", ""),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!(url.host_and_port(), (host, port), "{text}");
        }
    }

    #[test]
    fn ambiguous_hosts_are_rejected() {
        for (text, problem) in [
            (r"https://a.example\@b.example", Problem::User),
            ("https://a b", Problem::InHost(' ')),
            ("https://%61", Problem::Escape("%61".into())),
            ("https://a:b:1", Problem::Port(":b:1".into())),
            ("https://a:+1", Problem::Port(":+1".into())),
            ("https://[a.example]", Problem::IpLiteral),
            ("https://a[::1]", Problem::IpLiteral),
        ] {
            assert_eq!(Url::parse(text).unwrap_err().problem, problem, "{text}");
        }
    }
}

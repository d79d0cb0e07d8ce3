//! The one parser of a store member's URL. Settings, membership changes, restores and both dialers use it, so the host
//! that was checked is the host that is dialled. It accepts a subset of what Go's `net/url` does.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// `https://HOST:PORT` or `http://HOST:PORT`. It has no user, path or query; trailing slashes are dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Whether the scheme is `https`.
    pub secure: bool,
    /// A name or an address, as written but without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// A text that is not an [`Endpoint`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointError(String);

impl Endpoint {
    /// `HOST:PORT`, with brackets around an IPv6 address.
    pub fn authority(&self) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (secure, rest) = match text.split_once("://")? {
            ("https", rest) => (true, rest),
            ("http", rest) => (false, rest),
            _ => return None,
        };
        let (host, port) = rest.trim_end_matches('/').rsplit_once(':')?;
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').filter(|host| is_address(host))?,
            None => Some(host).filter(|host| is_name(host))?,
        };
        let digits = Some(port).filter(|port| !port.starts_with('+'))?;
        Some(Self {
            secure,
            host: host.to_owned(),
            port: digits.parse().ok()?,
        })
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        Self::parse(text).ok_or_else(|| EndpointError(text.to_owned()))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.secure { "https" } else { "http" };
        write!(out, "{scheme}://{}", self.authority())
    }
}

impl std::error::Error for EndpointError {}

impl fmt::Display for EndpointError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = &self.0;
        // The API's URLs are parsed here too, so no fixed port would be the right example.
        match Endpoint::parse(&format!("https://{text}")) {
            Some(completed) => write!(out, "`{text}` is not a URL: did you mean {completed}?"),
            None => write!(out, "`{text}` is not a URL such as https://HOST:PORT"),
        }
    }
}

fn is_address(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

fn is_name(host: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    !host.is_empty() && host.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_written_in_one_form() {
        for (text, written) in [
            ("https://a-1.b_c:2379", "https://a-1.b_c:2379"),
            ("http://10.0.0.1:1/", "http://10.0.0.1:1"),
            ("http://[10.0.0.1]:01", "http://10.0.0.1:1"),
            ("https://[::1]:65535", "https://[::1]:65535"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().to_string(), written);
        }
    }

    #[test]
    fn an_error_suggests_no_other_port() {
        let error = |text: &str| text.parse::<Endpoint>().unwrap_err().to_string();
        assert!(error("a:6443").ends_with("did you mean https://a:6443?"));
        assert!(error("https://a").ends_with("such as https://HOST:PORT"));
    }

    #[test]
    fn whatever_could_hide_another_host_is_rejected() {
        let hosts = "a a: :1 a:x a:+1 a:65536 ::1:1 [a]:1 [::1:1 a:1/b:2 a@b:1 a#b:1 a?b:1 a%2eb:1";
        for rest in hosts.split(' ') {
            let text = format!("https://{rest}");
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
        assert!("unix://a:1".parse::<Endpoint>().is_err());
        assert!("a:1".parse::<Endpoint>().is_err());
    }
}

//! Admission of requests: it keeps out other users of this machine, other sites, and DNS rebinding.
//!
//! The link's token opens the API, in a header. It is never a cookie, because browsers send cookies to every port of
//! a host. The cookie is a second secret, which opens only the application's files.

use anyhow::{Result, anyhow};
use apiserver_access::authentication::is_same_secret;
use http::header::{COOKIE, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, Uri};
use ring::rand::SystemRandom;

const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-console-token");
/// Browsers set no headers on a WebSocket, so there the token is a subprotocol with this prefix.
pub(super) const TOKEN_PROTOCOL: &str = "trireme.token.";

/// The access that a request has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Grant {
    Nothing,
    /// The files, by the cookie.
    Files,
    /// The files, by the link; the response sets the cookie.
    Link,
    Everything,
}

/// The secrets of one run.
pub(super) struct Secrets {
    token: String,
    /// `NAME=VALUE`. The name has the port, so that consoles do not replace each other's cookie.
    cookie: String,
}

impl Secrets {
    pub(super) fn new(port: u16) -> Result<Secrets> {
        Ok(Secrets {
            token: random()?,
            cookie: format!("trireme-console-{port}={}", random()?),
        })
    }

    pub(super) fn token(&self) -> &str {
        &self.token
    }

    pub(super) fn set_cookie(&self) -> String {
        format!("{}; Path=/; HttpOnly; SameSite=Lax", self.cookie)
    }

    pub(super) fn grant(&self, uri: &Uri, headers: &HeaderMap) -> Grant {
        let protocols = items(headers, SEC_WEBSOCKET_PROTOCOL, ',');
        let protocols = protocols.filter_map(|protocol| protocol.strip_prefix(TOKEN_PROTOCOL));
        let mut tokens = items(headers, TOKEN_HEADER, ',').chain(protocols);
        let query = uri.query().unwrap_or_default().split('&');
        let mut linked = query.filter_map(|pair| pair.strip_prefix("token="));
        if !is_same_origin(headers) {
            Grant::Nothing
        } else if tokens.any(|token| is_secret(token, &self.token)) {
            Grant::Everything
        } else if linked.any(|token| is_secret(token, &self.token)) {
            Grant::Link
        } else if items(headers, COOKIE, ';').any(|cookie| is_secret(cookie, &self.cookie)) {
            Grant::Files
        } else {
            Grant::Nothing
        }
    }
}

/// 128 random bits in hexadecimal.
pub(super) fn random() -> Result<String> {
    let bytes = ring::rand::generate::<[u8; 16]>(&SystemRandom::new());
    let bytes = bytes.map_err(|_| anyhow!("the system has no random numbers"))?;
    Ok(hex::encode(bytes.expose()))
}

/// The items of a header that is a list.
pub(super) fn items(
    headers: &HeaderMap,
    name: HeaderName,
    separator: char,
) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter();
    let values = values.filter_map(|value| value.to_str().ok());
    values.flat_map(move |value| value.split(separator).map(str::trim))
}

/// Whether the host is loopback and the origin, if any, is that host. Any port will do, for `ssh -L`.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let Some(Ok(host)) = headers.get(HOST).map(|host| host.to_str()) else {
        return false;
    };
    let is_loopback = host
        .parse::<Authority>()
        .is_ok_and(|host| matches!(host.host(), "127.0.0.1" | "localhost" | "[::1]"));
    let own = format!("http://{host}");
    is_loopback && headers.get_all(ORIGIN).iter().all(|origin| *origin == own)
}

fn is_secret(given: &str, secret: &str) -> bool {
    is_same_secret(given.as_bytes(), secret.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(uri: &str, headers: &[(&'static str, &str)]) -> Grant {
        let secrets = Secrets {
            token: "t0ken".into(),
            cookie: "c=ookie".into(),
        };
        let mut map = HeaderMap::new();
        map.insert(HOST, "127.0.0.1:8001".parse().unwrap());
        for (name, value) in headers {
            map.insert(*name, value.parse().unwrap());
        }
        secrets.grant(&uri.parse().unwrap(), &map)
    }

    #[test]
    fn only_the_token_in_a_header_opens_the_api() {
        let protocols = "v5.channel.k8s.io, trireme.token.t0ken";
        let cases = [
            ("/", ("x-console-token", "t0ken"), Grant::Everything),
            (
                "/",
                ("sec-websocket-protocol", protocols),
                Grant::Everything,
            ),
            ("/?a=b&token=t0ken", ("accept", "*/*"), Grant::Link),
            ("/", ("cookie", "other=1; c=ookie"), Grant::Files),
            ("/", ("x-console-token", "t0ke"), Grant::Nothing),
            ("/", ("x-console-token", "ookie"), Grant::Nothing),
            ("/?token=", ("x-console-token", ""), Grant::Nothing),
        ];
        for (uri, header, wanted) in cases {
            assert_eq!(grant(uri, &[header]), wanted, "{uri} {header:?}");
        }
    }

    #[test]
    fn other_hosts_and_origins_are_rejected_even_with_the_token() {
        let with = |header| grant("/", &[("x-console-token", "t0ken"), header]);
        assert_eq!(with(("host", "localhost:9")), Grant::Everything);
        assert_eq!(with(("origin", "http://127.0.0.1:8001")), Grant::Everything);
        for header in [
            ("host", "rebound.example:8001"),
            ("host", "localhost.example"),
            ("origin", "http://127.0.0.1:8002"),
            ("origin", "null"),
        ] {
            assert_eq!(with(header), Grant::Nothing, "{header:?}");
        }
    }
}

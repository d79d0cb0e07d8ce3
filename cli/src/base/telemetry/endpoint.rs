//! The address of a collector, from a URL or a gRPC target.

use std::fmt;
use std::path::PathBuf;

use go_http::{Address, Url, UrlError};

/// It is displayed without password, path and query, any of which may be a credential.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) url: Url,
    /// Replaces the URL's address. The name of an abstract socket begins with NUL.
    pub(super) socket: Option<PathBuf>,
}

impl Endpoint {
    /// `is_tls` applies to `HOST:PORT` and `dns:` targets.
    pub(super) fn parse(text: &str, is_tls: bool) -> Result<Self, UrlError> {
        let scheme = if is_tls { "https" } else { "http" };
        let url = match text.split_once(':') {
            Some(("unix", path)) => return Ok(Self::unix(path.strip_prefix("//").unwrap_or(path))),
            Some(("unix-abstract", name)) => return Ok(Self::unix(&format!("\0{name}"))),
            Some(("grpc" | "tcp", rest)) if rest.starts_with("//") => format!("http:{rest}"),
            Some(("dns", rest)) => format!(
                "{scheme}://{}",
                rest.rsplit_once('/').map_or(rest, |(_, name)| name)
            ),
            _ if text.contains("://") => text.to_string(),
            _ => format!("{scheme}://{text}"),
        };
        Ok(Self {
            url: Url::parse(&url)?,
            socket: None,
        })
    }

    pub(super) fn localhost(port: u16, is_tls: bool) -> Self {
        let address = Address {
            host: "localhost".into(),
            port,
        };
        Self {
            url: Url::new(is_tls, address, "/"),
            socket: None,
        }
    }

    fn unix(path: &str) -> Self {
        Self {
            socket: Some(path.into()),
            ..Self::localhost(80, false)
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.socket {
            Some(path) => write!(out, "unix:{}", path.to_string_lossy().replace('\0', "@")),
            None => write!(out, "{}://{}", self.url.scheme(), self.url.address),
        }
    }
}

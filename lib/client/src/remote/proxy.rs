//! Connections through the `proxy-url` of a kubeconfig: HTTP CONNECT or SOCKS5.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use api::url::Url;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use seams::{BoxedStream, Net};
use tower::{BoxError, Service};

use super::ConfigError;

#[derive(Clone)]
pub(super) struct Proxy {
    uri: Uri,
    is_socks: bool,
    /// `HOST:PORT`.
    address: String,
    /// User name and password.
    login: Option<(String, String)>,
}

impl Proxy {
    /// The error does not quote the URL, which may hold a password.
    pub(super) fn parse(url: &str) -> Result<Self, ConfigError> {
        let unsupported = || ConfigError::new("proxy-url must be an http:// or socks5:// URL");
        let url = Url::parse(url).map_err(|_| unsupported())?;
        let is_socks = url.scheme == "socks5";
        if !is_socks && url.scheme != "http" {
            return Err(unsupported());
        }
        let bad_port = || ConfigError::new("the port of proxy-url must be at most 65535");
        let port = url.port_or_default().ok_or_else(bad_port)?;
        let uri = format!("{}://{}", url.scheme, url.host).parse::<Uri>();
        let uri = uri.map_err(|_| unsupported())?;
        let authority = uri.authority().ok_or_else(unsupported)?;
        let login = url.user.map(|login| {
            let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
            let (user, password) = login.split_once(':').unwrap_or((&login, ""));
            (decode(user), decode(password))
        });
        Ok(Self {
            address: format!("{}:{port}", authority.host()),
            uri,
            is_socks,
            login,
        })
    }

    /// A stream to `HOST:PORT`.
    pub(super) fn connect(
        &self,
        net: &Arc<dyn Net>,
        target: &str,
    ) -> BoxFuture<'static, Result<BoxedStream, String>> {
        let (proxy, net, target) = (self.clone(), net.clone(), target.to_string());
        Box::pin(async move {
            let tunnel = proxy.tunnel(net, &target).await;
            tunnel.map_err(|error| format!("proxy {}: {error}", proxy.address))
        })
    }

    async fn tunnel(&self, net: Arc<dyn Net>, target: &str) -> Result<BoxedStream, BoxError> {
        let target: Uri = format!("https://{target}").parse()?;
        let dialer = Dialer {
            net,
            address: self.address.clone(),
        };
        let stream = if self.is_socks {
            let mut socks = SocksV5::new(self.uri.clone(), dialer);
            if let Some((user, password)) = self.login.clone() {
                socks = socks.with_auth(user, password);
            }
            socks.call(target).await?
        } else {
            let mut tunnel = Tunnel::new(self.uri.clone(), dialer);
            if let Some((user, password)) = &self.login {
                let login = STANDARD.encode(format!("{user}:{password}"));
                tunnel = tunnel.with_auth(format!("Basic {login}").parse()?);
            }
            tunnel.call(target).await?
        };
        Ok(stream.into_inner())
    }
}

/// Connects to the proxy. It is always ready.
struct Dialer {
    net: Arc<dyn Net>,
    address: String,
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<BoxedStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (net, address) = (self.net.clone(), self.address.clone());
        Box::pin(async move { net.connect(&address).await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_out_of_range_is_not_replaced_by_the_default() {
        assert_eq!(Proxy::parse("socks5://p").unwrap().address, "p:1080");
        let error = Proxy::parse("http://p:70000").err().unwrap();
        assert!(error.to_string().contains("at most 65535"), "{error}");
    }
}

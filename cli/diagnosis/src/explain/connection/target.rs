//! The arguments `FROM` and `TO:PORT[/PROTOCOL]`.

use std::fmt;
use std::net::IpAddr;

use anyhow::{Context, Result, bail, ensure};
use network_policy::{DNS_NAME, DNS_NAMESPACE, Protocol};

/// The two ends of a connection, and its port.
#[derive(Debug)]
pub struct Query {
    pub(super) from: Target,
    pub(super) to: Target,
    pub(super) port: Port,
    /// By default, that of the port, or else TCP.
    pub(super) protocol: Option<Protocol>,
}

#[derive(Debug)]
pub(super) enum Target {
    Pod { namespace: String, name: String },
    Service { namespace: String, name: String },
    Node(String),
    Address(IpAddr),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Port {
    Number(u16),
    Name(String),
}

impl Query {
    /// `namespace` applies to an end that names none.
    pub fn parse(from: &str, to: &str, namespace: &str) -> Result<Self> {
        let to = match to {
            "dns" | "dns:53" => "dns:53/udp",
            other => other,
        };
        let is_delimited = |host: &str| !host.contains(':') || host.ends_with(']');
        let parts = to.rsplit_once(':').filter(|(host, _)| is_delimited(host));
        let (host, port) = parts
            .with_context(|| format!("{to:?} has no port: write it like web:80 or [fd00::1]:80"))?;
        let (port, protocol) = match port.split_once('/') {
            None => (port, None),
            Some((port, name)) => match Protocol::parse(&name.to_uppercase()) {
                None => bail!("unknown protocol {name:?}: use tcp, udp or sctp"),
                known => (port, known),
            },
        };
        let port = match port.parse::<u16>() {
            Ok(number @ 1..) => Port::Number(number),
            _ if port.contains(char::is_alphabetic) => Port::Name(port.into()),
            _ => bail!("invalid port {port:?}: use 1 to 65535, or a name"),
        };
        let (from, to) = (
            Target::parse(from, namespace)?,
            Target::parse(host, namespace)?,
        );
        Ok(Self {
            from,
            to,
            port,
            protocol,
        })
    }
}

impl Target {
    fn parse(text: &str, namespace: &str) -> Result<Self> {
        if let Ok(address) = text
            .trim_start_matches('[')
            .trim_end_matches(']')
            .parse::<IpAddr>()
        {
            return Ok(Self::Address(address.to_canonical()));
        }
        let parts = Vec::from_iter(text.split('/'));
        ensure!(
            parts.iter().all(|part| !["", ".", ".."].contains(part)),
            "invalid name {text:?}"
        );
        let pod = |namespace: &str, name: &str| Self::Pod {
            namespace: namespace.into(),
            name: name.into(),
        };
        let service = |namespace: &str, name: &str| Self::Service {
            namespace: namespace.into(),
            name: name.into(),
        };
        Ok(match parts[..] {
            ["dns"] => service(DNS_NAMESPACE, DNS_NAME),
            ["node" | "nodes", name] => Self::Node(name.into()),
            ["service" | "services" | "svc", name] => service(namespace, name),
            [namespace, "service" | "services" | "svc", name] => service(namespace, name),
            [name] | ["pod" | "pods", name] => pod(namespace, name),
            [namespace, name] | [namespace, "pod" | "pods", name] => pod(namespace, name),
            _ => bail!(
                "{text:?} is not [NAMESPACE/]POD, [NAMESPACE/]service/NAME, node/NAME, dns or an address"
            ),
        })
    }
}

impl fmt::Display for Query {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} to {} port {}", self.from, self.to, self.port)?;
        self.protocol
            .map_or(Ok(()), |protocol| write!(out, "/{protocol}"))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod { namespace, name } => write!(out, "{namespace}/{name}"),
            Self::Service { namespace, name } => write!(out, "{namespace}/service/{name}"),
            Self::Node(name) => write!(out, "node/{name}"),
            Self::Address(address) => write!(out, "{address}"),
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(out, "{number}"),
            Self::Name(name) => out.write_str(name),
        }
    }
}

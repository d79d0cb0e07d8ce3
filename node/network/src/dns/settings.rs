//! Parses the cluster-wide DNS settings: stub domains, upstream servers, hosts and aliases.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use api::codec::yaml::{self, Scalars};
use api::name::dns_1123_label;
use hickory_proto::rr::rdata::{CNAME, PTR};
use hickory_proto::rr::{Name, RData};
use serde::de::DeserializeOwned;

use super::PORT;

/// The servers per domain, as in `resolv.conf`.
pub(super) const MAX_SERVERS: usize = 3;

/// The data of the ConfigMap.
pub(super) type Data = BTreeMap<String, String>;

/// The records of hosts and aliases, by name.
pub(super) type StaticNames = BTreeMap<Name, Vec<RData>>;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Settings {
    pub(super) routes: Routes,
    pub(super) names: StaticNames,
}

/// Where questions are forwarded to.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Routes {
    pub(super) stub_domains: BTreeMap<Name, Vec<SocketAddr>>,
    /// If empty, the servers of the node's `resolv.conf` apply.
    pub(super) upstreams: Vec<SocketAddr>,
}

#[derive(Debug, thiserror::Error)]
#[error("{key}: {problem}")]
pub(super) struct SettingsError {
    pub(super) key: String,
    pub(super) problem: Problem,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Problem {
    #[error("unknown key; use stubDomains, upstreamNameservers, hosts or aliases")]
    UnknownKey,
    #[error("the value is in binaryData; save it as UTF-8")]
    Binary,
    #[error("{0}; expected a value such as {1}")]
    Syntax(String, &'static str),
    #[error("line {0}: {1}")]
    Line(usize, Box<Problem>),
    #[error("{0:?} is not a DNS name")]
    Name(String),
    #[error("{0:?} is in the cluster domain, which cannot be overridden")]
    ClusterName(String),
    #[error("{0:?} is listed twice")]
    Duplicate(String),
    #[error("{0:?} is not an IP address")]
    Address(String),
    #[error("no name follows the address")]
    NoName,
    #[error(
        "{0:?} is not a server address such as 192.0.2.1, 192.0.2.1:5353 or [2001:db8::1]:5353"
    )]
    Server(String),
    #[error("{0} is cluster DNS itself")]
    Loop(SocketAddr),
    #[error("{0:?} has no servers")]
    NoServers(String),
    #[error("{0:?} has more than {MAX_SERVERS} servers")]
    TooManyServers(Vec<String>),
    #[error("{0:?} is not NAMESPACE/SERVICE")]
    Service(String),
}

impl Settings {
    /// `domain` is the cluster domain, and `own` holds the addresses of cluster DNS.
    pub(super) fn parse(data: &Data, domain: &Name, own: &[IpAddr]) -> Result<Self, SettingsError> {
        let mut parser = Parser {
            domain,
            own,
            settings: Self::default(),
            aliases: StaticNames::new(),
        };
        for (key, text) in data {
            // `kubectl create configmap --from-file` keeps a byte order mark. A string always decodes.
            let text = &*plain_text::decode(text.as_bytes()).unwrap_or_default();
            let result = match key.as_str() {
                "stubDomains" => parser.stub_domains(text),
                "upstreamNameservers" => parser.upstreams(text),
                "hosts" => parser.hosts(text),
                "aliases" => parser.aliases(text),
                _ => Err(Problem::UnknownKey),
            };
            result.map_err(|problem| SettingsError {
                key: key.clone(),
                problem,
            })?;
        }
        for (name, alias) in parser.aliases {
            parser.settings.names.entry(name).or_insert(alias);
        }
        Ok(parser.settings)
    }
}

struct Parser<'a> {
    domain: &'a Name,
    own: &'a [IpAddr],
    settings: Settings,
    aliases: StaticNames,
}

impl Parser<'_> {
    fn stub_domains(&mut self, text: &str) -> Result<(), Problem> {
        let stubs: BTreeMap<String, Vec<String>> =
            decode(text, r#"{"corp.example": ["192.0.2.1"]}"#)?;
        for (domain, servers) in stubs {
            if servers.is_empty() {
                return Err(Problem::NoServers(domain));
            }
            let (name, servers) = (self.name(&domain)?, self.servers(servers)?);
            let stubs = &mut self.settings.routes.stub_domains;
            if stubs.insert(name, servers).is_some() {
                return Err(Problem::Duplicate(domain));
            }
        }
        Ok(())
    }

    fn upstreams(&mut self, text: &str) -> Result<(), Problem> {
        self.settings.routes.upstreams = self.servers(decode(text, r#"["192.0.2.1"]"#)?)?;
        Ok(())
    }

    fn hosts(&mut self, text: &str) -> Result<(), Problem> {
        for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r'))) {
            let entry = line.split('#').next().unwrap_or_default();
            (self.host(entry)).map_err(|problem| Problem::Line(number, problem.into()))?;
        }
        for records in self.settings.names.values_mut() {
            // The order stays, since the first name of an address is its canonical one.
            let mut seen = std::collections::HashSet::new();
            records.retain(|data| seen.insert(data.to_string()));
        }
        Ok(())
    }

    fn host(&mut self, entry: &str) -> Result<(), Problem> {
        let words = Vec::from_iter(entry.split_whitespace());
        let Some((first, hosts)) = words.split_first() else {
            return Ok(());
        };
        let unscoped = first.split('%').next().unwrap_or_default();
        let address: IpAddr = (unscoped.parse()).map_err(|_| Problem::Address((*first).into()))?;
        if hosts.is_empty() {
            return Err(Problem::NoName);
        }
        for host in hosts {
            let name = self.name(host)?;
            let names = &mut self.settings.names;
            names.entry(name.clone()).or_default().push(address.into());
            let pointers = names.entry(Name::from(address)).or_default();
            pointers.push(RData::PTR(PTR(name)));
        }
        Ok(())
    }

    fn aliases(&mut self, text: &str) -> Result<(), Problem> {
        let aliases: Data = decode(text, r#"{"shop.example": "default/web"}"#)?;
        for (alias, service) in aliases {
            let target = self.service(&service).ok_or(Problem::Service(service))?;
            let (name, records) = (self.name(&alias)?, vec![RData::CNAME(CNAME(target))]);
            if self.aliases.insert(name, records).is_some() {
                return Err(Problem::Duplicate(alias));
            }
        }
        Ok(())
    }

    fn service(&self, text: &str) -> Option<Name> {
        let (namespace, name) = text.split_once('/')?;
        let is_valid = dns_1123_label(namespace).is_empty() && dns_1123_label(name).is_empty();
        let target = Name::from_ascii(format!("{name}.{namespace}.svc")).ok()?;
        target.append_domain(self.domain).ok().filter(|_| is_valid)
    }

    fn name(&self, text: &str) -> Result<Name, Problem> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_name = text.chars().all(is_allowed) && text.parse::<IpAddr>().is_err();
        let labels = text.strip_suffix('.').unwrap_or(text).split('.');
        match Name::from_labels(labels.map(str::as_bytes)) {
            Ok(name) if self.domain.zone_of(&name) => Err(Problem::ClusterName(text.into())),
            Ok(name) if is_name => Ok(name.to_lowercase()),
            _ => Err(Problem::Name(text.into())),
        }
    }

    fn servers(&self, texts: Vec<String>) -> Result<Vec<SocketAddr>, Problem> {
        if texts.len() > MAX_SERVERS {
            return Err(Problem::TooManyServers(texts));
        }
        texts.iter().map(|text| self.server(text.trim())).collect()
    }

    fn server(&self, text: &str) -> Result<SocketAddr, Problem> {
        let server = text.parse().map(|address| SocketAddr::new(address, PORT));
        match server.or_else(|_| text.parse::<SocketAddr>()) {
            Ok(it) if it.port() == PORT && self.own.contains(&it.ip().to_canonical()) => {
                Err(Problem::Loop(it))
            }
            Ok(it) if it.port() != 0 && !it.ip().is_unspecified() => Ok(it),
            _ => Err(Problem::Server(text.into())),
        }
    }
}

/// Decodes JSON or YAML. An empty text is the default value.
fn decode<T: DeserializeOwned + Default>(text: &str, example: &'static str) -> Result<T, Problem> {
    let doc = yaml::parse_file(text.as_bytes(), Scalars::Core);
    let doc = doc.map_err(|error| Problem::Syntax(error.to_string(), example))?;
    let value: Result<Option<T>, _> = api::config::from_node(doc.root());
    let value = value.map_err(|error| Problem::Syntax(error.to_string(), example))?;
    Ok(value.unwrap_or_default())
}

#[cfg(test)]
mod tests;

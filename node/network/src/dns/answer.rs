//! Answers from the zone, following the Kubernetes DNS-based service discovery specification 1.1.0.

use std::collections::BTreeSet;
use std::net::IpAddr;

use client::Key;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::message::Answer;
use super::settings::StaticNames;
use super::zone::{Entry, Zone, dashed};
use crate::network::views::Port;

const TTL: u32 = 5;
const SCHEMA_VERSION: &str = "1.1.0";

/// More records fit into no message.
const MAX_RECORDS: usize = 4096;

/// The outcome of looking a name up in the zone.
#[derive(Debug)]
pub(super) enum Lookup {
    Answer(Answer),
    /// An ExternalName or alias: the CNAME record, and its target, which remains to be resolved.
    Alias(Box<Record>, Name),
    /// The name is not the cluster's.
    Foreign,
}

/// Looks up a name. Without a zone, the cluster's names fail rather than appear not to exist.
pub(super) fn lookup(zone: Option<&Zone>, domain: &Name, name: &Name, kind: RecordType) -> Lookup {
    if !domain.zone_of(name) {
        return match zone.map(|zone| pointers(zone, domain, name)) {
            Some(data) if !data.is_empty() => Lookup::Answer(records(name, kind, data)),
            _ => Lookup::Foreign,
        };
    }
    let Some(zone) = zone else {
        return Lookup::Answer(Answer::empty(ResponseCode::ServFail));
    };
    let labels = name.iter().take(name.iter().len() - domain.iter().len());
    let labels: Vec<_> = labels
        .map(|label| String::from_utf8_lossy(label).to_ascii_lowercase())
        .collect();
    let labels: Vec<_> = labels.iter().map(String::as_str).collect();
    let mut search = Search {
        zone,
        domain,
        kind,
        glue: Vec::new(),
    };
    let mut answer = match search.data(&labels) {
        None => Answer::empty(ResponseCode::NXDomain),
        Some(data) => match records_or_alias(name, kind, data) {
            Lookup::Answer(answer) => answer,
            alias => return alias,
        },
    };
    answer.is_authoritative = true;
    answer.additionals = search.glue;
    if answer.records.is_empty() {
        // Tells caches how long the absence holds.
        let record = |data| Record::from_rdata(domain.clone(), TTL, data);
        answer.authorities.extend(soa(domain).map(record));
    }
    Lookup::Answer(answer)
}

/// Looks up a name among the configured hosts and aliases.
pub(super) fn lookup_static(names: &StaticNames, name: &Name, kind: RecordType) -> Lookup {
    match names.get(name) {
        Some(data) => records_or_alias(name, kind, data.clone()),
        None => Lookup::Foreign,
    }
}

fn records_or_alias(name: &Name, kind: RecordType, data: Vec<RData>) -> Lookup {
    match &data[..] {
        [alias @ RData::CNAME(CNAME(target))] if kind != RecordType::CNAME => {
            let record = Record::from_rdata(name.clone(), TTL, alias.clone());
            Lookup::Alias(record.into(), target.clone())
        }
        _ => Lookup::Answer(records(name, kind, data)),
    }
}

/// The data of the wanted type, as records of `name`.
fn records(name: &Name, kind: RecordType, data: Vec<RData>) -> Answer {
    let wanted = |data: &RData| kind == RecordType::ANY || data.record_type() == kind;
    let data = data.into_iter().filter(wanted).take(MAX_RECORDS);
    Answer {
        records: (data.map(|data| Record::from_rdata(name.clone(), TTL, data))).collect(),
        is_authoritative: true,
        ..Answer::empty(ResponseCode::NoError)
    }
}

/// A name below `domain`, unless it would be too long.
fn below(domain: &Name, labels: &[&str]) -> Option<Name> {
    let labels = labels.iter().map(|label| label.as_bytes());
    Name::from_labels(labels.chain(domain.iter())).ok()
}

fn service_name(domain: &Name, key: &Key, host: Option<&str>) -> Option<Name> {
    let service = [&*key.name, &*key.namespace, "svc"];
    below(domain, &Vec::from_iter(host.into_iter().chain(service)))
}

fn soa(domain: &Name) -> Option<RData> {
    let server = service_name(domain, &super::service_key(), None)?;
    let mailbox = below(domain, &["hostmaster"])?;
    let soa = SOA::new(server, mailbox, 1, 7200, 1800, 86_400, TTL);
    Some(RData::SOA(soa))
}

/// The PTR data of a reverse name. Clients take the first record, so hostnames come before the names
/// that are derived from the address.
fn pointers(zone: &Zone, domain: &Name, name: &Name) -> Vec<RData> {
    let network = name.parse_arpa_name().ok();
    let Some(address) = network.filter(|it| it.prefix_len() == it.max_prefix_len()) else {
        return Vec::new();
    };
    let mut names = BTreeSet::new();
    for (key, entry) in zone.with_address(address.addr()) {
        if entry.cluster_ips.contains(&address.addr()) {
            let name = service_name(domain, key, None);
            return Vec::from_iter(name.map(|it| RData::PTR(PTR(it))));
        }
        let hosts = entry.hosts().filter(|(_, found)| *found == address.addr());
        for (host, address) in hosts {
            let rank = (*host == dashed(*address), !entry.cluster_ips.is_empty());
            names.extend(service_name(domain, key, Some(host)).map(|name| (rank, name)));
        }
    }
    Vec::from_iter(names.into_iter().map(|(_, name)| RData::PTR(PTR(name))))
}

fn addresses(addresses: impl IntoIterator<Item = IpAddr>) -> Vec<RData> {
    let unique = BTreeSet::from_iter(addresses);
    unique.into_iter().map(RData::from).collect()
}

/// A search below the cluster domain. Its methods return `None` for a name that does not exist.
struct Search<'a> {
    zone: &'a Zone,
    domain: &'a Name,
    kind: RecordType,
    /// The addresses of SRV targets.
    glue: Vec<Record>,
}

impl Search<'_> {
    fn data(&mut self, labels: &[&str]) -> Option<Vec<RData>> {
        match labels {
            [] => {
                let server = service_name(self.domain, &super::service_key(), None)?;
                Some(vec![soa(self.domain)?, RData::NS(NS(server))])
            }
            ["dns-version"] => {
                let version = TXT::try_new([SCHEMA_VERSION.as_bytes()].into_iter());
                Some(vec![RData::TXT(version.ok()?)])
            }
            ["svc" | "pod"] | [_, "pod"] => Some(Vec::new()),
            [dashed, _, "pod"] => {
                let parse = |separator| dashed.replace('-', separator).parse::<IpAddr>();
                Some(addresses([parse(".").or_else(|_| parse(":")).ok()?]))
            }
            [namespace, "svc"] => self.zone.has_namespace(namespace).then(Vec::new),
            [prefix @ .., service, namespace, "svc"] => {
                let key = Key::new(namespace, service);
                self.service(&key, self.zone.get(&key)?, prefix)
            }
            _ => None,
        }
    }

    fn service(&mut self, key: &Key, entry: &Entry, prefix: &[&str]) -> Option<Vec<RData>> {
        let has_protocol = |port: &Port, label: &str| label == format!("_{}", port.protocol);
        let data = match (prefix, &entry.external_name) {
            ([], Some(target)) => match target.parse::<IpAddr>() {
                Ok(address) => addresses([address]),
                Err(_) => {
                    let labels = target.trim_end_matches('.').split('.').map(str::as_bytes);
                    vec![RData::CNAME(CNAME(Name::from_labels(labels).ok()?))]
                }
            },
            ([], None) => {
                let mut data = match entry.cluster_ips[..] {
                    [] => addresses(entry.hosts().map(|(_, address)| *address)),
                    _ => addresses(entry.cluster_ips.iter().copied()),
                };
                if self.kind == RecordType::SRV {
                    data.extend(self.ports(key, entry, None, |_| true));
                }
                data
            }
            ([protocol], _) if protocol.starts_with('_') => {
                let exists = entry.ports.iter().any(|port| has_protocol(port, protocol));
                return exists.then(Vec::new);
            }
            ([host], _) => {
                let named = entry.hosts().filter(|(name, _)| name == host);
                let mut data = addresses(named.map(|(_, address)| *address));
                if self.kind == RecordType::SRV {
                    data.extend(self.ports(key, entry, Some(*host), |_| true));
                }
                data
            }
            ([name, protocol], _) => {
                let name = name.strip_prefix('_').filter(|name| !name.is_empty())?;
                self.ports(key, entry, None, |it| {
                    it.name == name && has_protocol(it, protocol)
                })
            }
            _ => return None,
        };
        (!data.is_empty()).then_some(data)
    }

    /// The SRV data of the wanted ports: of one `endpoint`, or else of the Service itself, or of
    /// each endpoint if it is headless.
    fn ports(
        &mut self,
        key: &Key,
        entry: &Entry,
        endpoint: Option<&str>,
        wanted: impl Fn(&Port) -> bool,
    ) -> Vec<RData> {
        let mut found = Vec::new();
        let of_endpoints = endpoint.is_some() || entry.cluster_ips.is_empty();
        for port in entry.ports.iter().filter(|it| !of_endpoints && wanted(it)) {
            found.extend(entry.cluster_ips.iter().map(|ip| (None, *ip, port.number)));
        }
        for group in entry.groups.iter().filter(|_| of_endpoints) {
            for port in group.ports.iter().filter(|port| wanted(port)) {
                let room = MAX_RECORDS.saturating_sub(found.len());
                let hosts = group
                    .hosts
                    .iter()
                    .filter(|(host, _)| endpoint.is_none_or(|it| it == host.as_str()))
                    .take(room);
                found.extend(hosts.map(|(host, ip)| (Some(host.as_str()), *ip, port.number)));
            }
        }
        let name = |host| service_name(self.domain, key, host);
        if self.kind == RecordType::SRV {
            let glue: BTreeSet<_> = found.iter().map(|(host, ip, _)| (*host, *ip)).collect();
            let record = |(host, ip)| Some(Record::from_rdata(name(host)?, TTL, RData::from(ip)));
            self.glue = glue.into_iter().filter_map(record).collect();
        }
        let targets: BTreeSet<_> = found.iter().map(|(host, _, port)| (*host, *port)).collect();
        let weight = (100 / targets.len().max(1)).max(1) as u16;
        let data = |(host, port)| Some(RData::SRV(SRV::new(0, weight, port, name(host)?)));
        targets.into_iter().filter_map(data).collect()
    }
}

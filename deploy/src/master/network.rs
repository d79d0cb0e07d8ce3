//! Conflicts among a master's address ranges, addresses and ports. Values that do not parse are left to their parsers.

use std::net::IpAddr;

use api::values::ip::Cidr;

use crate::config::values::Url;
use crate::config::{Problem, ServerConfig};

/// The ranges of Services and pods that overlap each other, or contain the virtual IP or an advertised address.
pub fn overlaps(config: &ServerConfig) -> Vec<Problem> {
    let (ranges, mut problems) = (ranges(config), Vec::new());
    for (at, &(key, range)) in ranges.iter().enumerate() {
        for (other_key, other) in &ranges[..at] {
            if range.contains(other.network()) || other.contains(range.network()) {
                let (range, other) = (range.canonical(), other.canonical());
                let message =
                    format!("{range} overlaps {other_key} {other}: choose separate ranges");
                problems.push(Problem { key, message });
            }
        }
    }
    let mut own = Vec::from_iter(super::names::advertised(config).filter_map(Url::ip));
    own.dedup();
    for address in own {
        problems.extend(containing(config, "this master's address", address));
    }
    if let Some(vip) = config.vip.vip {
        problems.extend(containing(config, "the virtual IP", vip));
    }
    problems
}

/// The ranges that contain an address. Nodes would send its traffic to a Service or pod.
pub fn containing(config: &ServerConfig, what: &str, address: IpAddr) -> Vec<Problem> {
    let found = ranges(config)
        .into_iter()
        .filter(|(_, range)| range.contains(address));
    let problem = |(key, range): (&'static str, Cidr)| Problem {
        key,
        message: format!(
            "{} contains {what} {address}: choose a range that no machine uses",
            range.canonical()
        ),
    };
    found.map(problem).collect()
}

/// The listeners whose port another one has.
pub fn port_conflicts(config: &ServerConfig) -> Vec<Problem> {
    let covers = |one: &Url, other: &Url| {
        let is_v6 = |url: &Url| url.ip().is_some_and(|ip| ip.is_ipv6());
        one.host == other.host || (one.is_wildcard() && (is_v6(one) || !is_v6(other)))
    };
    let (all, mut problems) = (listeners(config), Vec::new());
    for (at, &(key, url)) in all.iter().enumerate() {
        for &(other_key, other) in &all[..at] {
            if url.port == other.port && (covers(url, other) || covers(other, url)) {
                let message = format!(
                    "port {} is also that of {other_key}: choose another",
                    url.port
                );
                problems.push(Problem { key, message });
            }
        }
    }
    problems
}

/// The URLs that a master listens on, with their settings.
pub fn listeners(config: &ServerConfig) -> Vec<(&'static str, &Url)> {
    let lists = [
        (
            "listen-client-urls",
            config.store.listen_client_urls.as_slice(),
        ),
        ("listen-peer-urls", config.store.listen_peer_urls.as_slice()),
        (
            "listen-metrics-urls",
            config.store.listen_metrics_urls.as_slice(),
        ),
        (
            "listen-api-url",
            std::slice::from_ref(&config.api.listen_api_url),
        ),
    ];
    lists
        .into_iter()
        .flat_map(|(key, urls)| urls.iter().map(move |url| (key, url)))
        .collect()
}

fn ranges(config: &ServerConfig) -> Vec<(&'static str, Cidr)> {
    let controllers = &config.control_plane.controllers;
    let services = config.api.service_cluster_ip_range.split(',');
    let pods = controllers
        .cluster_cidr
        .iter()
        .filter(|_| controllers.allocate_node_cidrs);
    services
        .map(|text| ("service-cluster-ip-range", text))
        .chain(pods.map(|text| ("cluster-cidr", text.as_str())))
        .filter_map(|(key, text)| Some((key, Cidr::parse(text.trim())?)))
        .collect()
}

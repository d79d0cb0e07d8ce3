//! A pod's resolver configuration, from its `dnsPolicy` and `dnsConfig` and the node's `resolv.conf`.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;

use client::{EventType, View};
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::resolv_conf::{self, Client, ResolvConf};
use node_base::spec::PodExt;

use super::{IdentityError, single_line};
use crate::runtime::cri::DnsConfig;

/// The limits of the C library's resolver, which API validation also applies.
const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_LENGTH: usize = 253;
const MAX_SEARCH_LINE_LENGTH: usize = 2048;

/// The reason and message of a warning event.
type Warning = (&'static str, String);

/// The resolver configuration of a pod's sandbox. Emits events about what it had to leave out.
pub(crate) async fn dns_config(
    ctx: &Context,
    pod: &Pod,
    cluster_dns: &[IpAddr],
) -> Result<DnsConfig, IdentityError> {
    let node = if pod.pod_spec().dns_policy.as_deref() == Some("None") {
        ResolvConf::default()
    } else {
        let path = ctx.config.resolv_conf.clone();
        let client = if pod.is_host_network() {
            Client::Host
        } else {
            Client::Pod
        };
        let read = move || resolv_conf::read(&path, client).map_err(IdentityError::file(&path));
        ctx.tasks.blocking(read).await?
    };
    let (mut config, warnings) = compose(pod, node, cluster_dns, &ctx.config.cluster_domain)?;
    // The runtime would replace an empty configuration with the host's.
    if ctx.config.resolv_conf.as_os_str().is_empty() && config.servers.is_empty() {
        config
            .servers
            .push(std::net::Ipv4Addr::LOCALHOST.to_string());
    }
    for (reason, message) in warnings {
        let subject = pod.reference();
        (ctx.recorder).event(&subject, EventType::Warning, reason, message);
    }
    Ok(DnsConfig {
        servers: config.servers,
        searches: config.searches,
        options: config.options,
    })
}

fn compose(
    pod: &Pod,
    mut config: ResolvConf,
    cluster_dns: &[IpAddr],
    domain: &str,
) -> Result<(ResolvConf, Vec<Warning>), IdentityError> {
    let spec = pod.pod_spec();
    let mut warnings = Vec::new();
    let wants_cluster_dns = match spec.dns_policy.as_deref() {
        Some("None" | "Default") => false,
        Some("ClusterFirstWithHostNet") => true,
        _ => !pod.is_host_network(),
    };
    if wants_cluster_dns && cluster_dns.is_empty() {
        let message = format!(
            "pod: \"{}_{}({})\". kubelet does not have ClusterDNS IP configured and cannot create \
             Pod using \"ClusterFirst\" policy. Falling back to \"Default\" policy.",
            pod.name(),
            pod.namespace(),
            pod.uid()
        );
        warnings.push(("MissingClusterDNS", message));
    } else if wants_cluster_dns {
        config.servers = cluster_dns.iter().map(IpAddr::to_string).collect();
        config.options = vec!["ndots:5".into()];
        if !domain.is_empty() {
            let own = format!("{}.svc.{domain}", pod.namespace());
            let cluster = [own, format!("svc.{domain}"), domain.into()];
            config.searches.splice(..0, cluster);
        }
    }
    if let Some(extra) = spec.dns_config.clone() {
        config.servers.extend(extra.nameservers.unwrap_or_default());
        config.searches.extend(extra.searches.unwrap_or_default());
        for option in extra.options.unwrap_or_default() {
            let name = option.name.unwrap_or_default();
            config.options.push(match option.value {
                Some(value) if !value.is_empty() => format!("{name}:{value}"),
                _ => name,
            });
        }
    }
    let lists = [&config.servers, &config.searches, &config.options];
    for entry in lists.into_iter().flatten() {
        single_line("dnsConfig", entry)?;
    }
    remove_duplicates(&mut config);
    warnings.extend(fit_limits(&mut config));
    Ok((config, warnings))
}

/// The first occurrence of a server or a domain stays, and the last of an option.
fn remove_duplicates(config: &mut ResolvConf) {
    for list in [&mut config.servers, &mut config.searches] {
        let mut seen = HashSet::new();
        list.retain(|entry| seen.insert(entry.clone()));
    }
    let name = |option: &str| option.split(':').next().map(String::from);
    let options = config.options.drain(..).map(|one| (name(&one), one));
    config.options = options.collect::<BTreeMap<_, _>>().into_values().collect();
}

fn fit_limits(config: &mut ResolvConf) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if config.servers.len() > MAX_NAMESERVERS {
        config.servers.truncate(MAX_NAMESERVERS);
        let message = format!(
            "Nameserver limits were exceeded, some nameservers have been omitted, the applied \
             nameserver line is: {}",
            config.servers.join(" ")
        );
        warnings.push(("DNSConfigForming", message));
    }
    let searches = &mut config.searches;
    let wanted = searches.len();
    searches.truncate(MAX_SEARCHES);
    searches.retain(|domain| domain.len() <= MAX_SEARCH_LENGTH);
    while searches.join(" ").len() > MAX_SEARCH_LINE_LENGTH {
        searches.pop();
    }
    if searches.len() < wanted {
        let message = format!(
            "Search Line limits were exceeded, some search paths have been omitted, the applied \
             search line is: {}",
            searches.join(" ")
        );
        warnings.push(("DNSConfigForming", message));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use node_base::resolv_conf::parse;
    use serde_json::{Value, json};

    use super::*;
    use crate::volumes::tests::pod;

    const NODE: &[u8] = b"# note\nnameserver 192.0.2.1 # first\nsearch old\nsearch lan. .\n\
        options ndots:1 rotate\n";

    /// Servers, searches and options in one line, and the reasons of the events.
    fn composed(spec: Value, cluster_dns: &[&str]) -> (String, Vec<&'static str>) {
        let servers: Vec<_> = cluster_dns.iter().map(|ip| ip.parse().unwrap()).collect();
        let (config, warnings) = compose(&pod(spec), parse(NODE), &servers, "k").unwrap();
        let lists = [config.servers, config.searches, config.options].map(|list| list.join(" "));
        (
            lists.join(" | "),
            warnings.iter().map(|one| one.0).collect(),
        )
    }

    #[test]
    fn the_policy_chooses_between_cluster_and_node() {
        let cluster = "10.0.0.10 | web.svc.k svc.k k lan | ndots:5";
        let node = "192.0.2.1 | lan | ndots:1 rotate";
        for (policy, host_network, expected) in [
            ("ClusterFirst", false, cluster),
            ("ClusterFirst", true, node),
            ("ClusterFirstWithHostNet", true, cluster),
            ("Default", false, node),
        ] {
            let spec = json!({ "dnsPolicy": policy, "hostNetwork": host_network });
            assert_eq!(composed(spec, &["10.0.0.10"]), (expected.into(), vec![]));
        }
        assert_eq!(
            composed(json!({}), &[]),
            (node.into(), vec!["MissingClusterDNS"])
        );
    }

    #[test]
    fn dns_config_is_merged_within_the_limits() {
        let spec = json!({ "dnsPolicy": "Default", "dnsConfig": {
            "nameservers": ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"],
            "searches": ["lan", "x"],
            "options": [{ "name": "ndots", "value": "2" }, { "name": "edns0" }],
        } });
        let expected = "192.0.2.1 192.0.2.2 192.0.2.3 | lan x | edns0 ndots:2 rotate";
        assert_eq!(
            composed(spec, &[]),
            (expected.into(), vec!["DNSConfigForming"])
        );

        for (width, kept) in [(2, 32), (200, 10), (254, 0)] {
            let mut config = ResolvConf {
                searches: (0..40).map(|index| format!("{index:0width$}")).collect(),
                ..Default::default()
            };
            assert_eq!(fit_limits(&mut config).len(), 1);
            assert_eq!(config.searches.len(), kept);
        }
        let two_lines =
            json!({ "dnsConfig": { "options": [{ "name": "a\nnameserver 192.0.2.9" }] } });
        assert!(compose(&pod(two_lines), parse(NODE), &[], "k").is_err());
    }
}

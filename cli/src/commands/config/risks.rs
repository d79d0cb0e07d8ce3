//! Valid settings that break a cluster.

use std::time::Duration;

use anyhow::Result;
use controllers::cloud::local::plan::Range;
use deploy::config::ServerConfig;
use deploy::config::values::Url;

use super::pod_ranges::InUse;
use crate::base::client::Client;
use crate::base::this_master::ThisMaster;

/// Two heartbeats of a node with the default `node-lease-duration`.
const GRACE_PERIOD_MIN: Duration = Duration::from_secs(20);

/// The warnings that follow from the settings alone.
pub(super) fn of_settings(config: &ServerConfig) -> Vec<String> {
    let controllers = &config.control_plane.controllers;
    let has_mode = |mode: &str| config.api.authorization_mode.iter().any(|one| one == mode);
    let lacks_mode = |mode: &str| {
        config.api.authorization_config.is_none() && !has_mode(mode) && !has_mode("AlwaysAllow")
    };
    let risks = [
        (
            controllers.node_monitor_grace_period.0 < GRACE_PERIOD_MIN,
            "node-monitor-grace-period: nodes send a heartbeat every 10 s by default, so below 20s healthy nodes become NotReady",
        ),
        (
            !controllers.controllers.iter().any(|word| word == "*"),
            "controllers: without `*`, every controller that it does not enable by name stops. Use `*,-NAME` to disable one",
        ),
        (
            lacks_mode("Node"),
            "authorization-mode: without Node, nodes can neither report nor run pods",
        ),
        (
            lacks_mode("RBAC"),
            "authorization-mode: without RBAC, the controllers and the scheduler lose their permissions",
        ),
    ];
    risks
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| text.into())
        .collect()
}

/// A warning for each machine whose address is in one of the `pools`.
pub(super) async fn of_pools(master: &ThisMaster, pools: &[String]) -> Result<Vec<String>> {
    let mut machines = Vec::new();
    for member in Client::new(&master.connection())?
        .impatient()?
        .members()
        .await?
    {
        let addresses = member
            .peer_ur_ls
            .iter()
            .filter_map(|url| url.parse::<Url>().ok()?.ip());
        machines.extend(addresses.map(|ip| (ip.to_string(), member.name.clone())));
    }
    for node in InUse::read(master).await?.nodes {
        let addresses = node.status.addresses.iter();
        machines.extend(addresses.map(|one| (one.address.clone(), node.name().into())));
    }
    machines.sort();
    machines.dedup();
    let pools = Vec::from_iter(pools.iter().filter_map(|pool| Range::parse(pool)));
    machines.retain(|(ip, _)| {
        Range::parse(&format!("{ip}-{ip}"))
            .is_some_and(|ip| pools.iter().any(|pool| pool.overlaps(&ip)))
    });
    let warning = |(ip, name)| {
        format!("load-balancer-pools: {ip} is the address of {name}, and a Service could get it")
    };
    Ok(machines.into_iter().map(warning).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_break_a_cluster_get_a_warning() {
        let mut config = ServerConfig::default();
        assert_eq!(of_settings(&config), [""; 0]);
        config.control_plane.controllers.node_monitor_grace_period.0 = Duration::from_secs(5);
        config.control_plane.controllers.controllers = vec!["-job".into()];
        config.api.authorization_mode = vec!["RBAC".into()];
        let warnings = of_settings(&config);
        let keys = Vec::from_iter(warnings.iter().filter_map(|line| line.split(':').next()));
        assert_eq!(
            keys,
            [
                "node-monitor-grace-period",
                "controllers",
                "authorization-mode"
            ]
        );
    }
}

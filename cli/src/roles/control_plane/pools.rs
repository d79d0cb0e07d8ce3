//! The setting `load-balancer-pools`, with which masters run the cloud controller manager's Service controller.

use controllers::Settings;
use controllers::cloud::local::plan::Range;
use deploy::config::values::Url;
use deploy::config::{ConfigError, ServerConfig};

use super::settings::{local_cloud, wrong};

/// The settings of that controller; `None` without pools.
pub(super) fn settings(config: &ServerConfig) -> Result<Option<Settings>, ConfigError> {
    let pools = &config.control_plane.load_balancer_pools;
    let cloud = local_cloud(pools)?;
    Ok((!pools.is_empty()).then(|| Settings {
        controllers: vec!["service-lb-controller".into()],
        cloud,
        ..Settings::default()
    }))
}

/// Rejects pools that would give a Service an address that the cluster uses otherwise.
pub(crate) fn validate(config: &ServerConfig) -> Result<(), ConfigError> {
    let (api, controllers) = (&config.api, &config.control_plane.controllers);
    let services = api.service_cluster_ip_range.split(',');
    let pods = controllers
        .cluster_cidr
        .iter()
        .filter(|_| controllers.allocate_node_cidrs);
    let own = api.advertise_api_urls.iter().filter_map(Url::ip);
    let used = services
        .map(|range| ("service-cluster-ip-range", range.trim().to_string()))
        .chain(pods.map(|range| ("cluster-cidr", range.clone())))
        .chain(own.map(|ip| ("this master's address", format!("{ip}-{ip}"))))
        .chain(
            config
                .vip
                .vip
                .map(|ip| ("the virtual IP", format!("{ip}-{ip}"))),
        );
    for (what, range) in used {
        for pool in &config.control_plane.load_balancer_pools {
            let both = Range::parse(pool).zip(Range::parse(&range));
            if both.is_some_and(|(pool, range)| pool.overlaps(&range)) {
                let message = format!("{pool} overlaps {what}: choose unused addresses");
                return Err(wrong("load-balancer-pools", message));
            }
        }
    }
    Ok(())
}

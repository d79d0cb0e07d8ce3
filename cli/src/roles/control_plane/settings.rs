//! The settings of controllers and scheduler, as these take them.

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use api::codec::json;
use api::values::ip::Cidr;
use apiserver_access::service_account_tokens::SigningKey;
use controllers::horizontal_pod_autoscaling::plan as autoscaling;
use controllers::manager::CONTROLLERS;
use controllers::manifests::BuiltInIngress;
use controllers::node_lifecycle::plan::zones::Rates;
use controllers::settings::{Signer, TokenSigner};
use controllers::{Row, Settings, cloud, controller, node_ipam, pod_encryption};
use deploy::config::values::{CloudProvider, Ingress};
use deploy::config::{
    CloudConfig, ConfigError, ControllersConfig, Problem, ServerConfig, TuningOptions,
};
use seams::Seams;

/// Names of controllers that do not exist are mistakes.
pub(super) fn check(rows: &[Row], wanted: &[String]) -> Result<(), ConfigError> {
    let unknown = controller::unknown(rows, wanted);
    if unknown.is_empty() {
        return Ok(());
    }
    let known: Vec<&str> = rows.iter().map(|row| row.name).collect();
    let (unknown, known) = (unknown.join(", "), known.join(", "));
    Err(wrong(
        "controllers",
        format!("there is no {unknown}; there are {known}"),
    ))
}

/// Of the controllers of a master.
pub(super) fn master_controllers(config: &ServerConfig, seams: &Seams) -> Result<Settings> {
    let key = config.api.signing_key_file().map(AsRef::as_ref);
    let mut settings = controllers(&config.control_plane.controllers, key, seams)?;
    settings.controllers = controller::wanted_in_master(CONTROLLERS, &settings.controllers);
    settings.node_ipam.services = crate::roles::apiserver::service_ranges(&config.api)?.blocks;
    settings.has_fencing = config.machines.fencing;
    let history = config.backup.backup_history.0;
    let limit = config.control_plane.controllers.deleted_volume_retention;
    settings.deleted_volume_retention = limit.map_or(history, |limit| limit.0.min(history));
    check_pod_encryption(&settings)?;
    Ok(settings)
}

/// Without its controller, the setting would leave nodes unencrypted in silence.
pub(super) fn check_pod_encryption(settings: &Settings) -> Result<(), ConfigError> {
    let name = pod_encryption::NAME;
    let runs = |row: &Row| row.name == name && controller::is_wanted(row, &settings.controllers);
    match settings.pod_encryption.is_none() || CONTROLLERS.iter().any(runs) {
        true => Ok(()),
        false => Err(wrong(
            "pod-encryption",
            format!("add {name} to the setting controllers"),
        )),
    }
}

/// Of the controllers. `key` signs tokens where no other key is named.
pub(super) fn controllers(
    config: &ControllersConfig,
    key: Option<&Path>,
    seams: &Seams,
) -> Result<Settings> {
    let root_ca = match &config.root_ca_file {
        None => String::new(),
        Some(path) => String::from_utf8(read(path, seams)?)?,
    };
    let signer = config
        .cluster_signing_cert_file
        .clone()
        .zip(config.cluster_signing_key_file.clone())
        .map(|(certificate, key)| Signer {
            life: config.cluster_signing_duration.0,
            ..Signer::new(certificate, key)
        });
    let key = config.service_account_private_key_file.as_deref().or(key);
    let tuned = tuned(&config.tuning);
    let retention = config.deleted_volume_retention;
    Ok(Settings {
        controllers: config.controllers.clone(),
        cluster_name: config.cluster_name.clone(),
        root_ca,
        root_ca_file: config.root_ca_file.clone(),
        terminated_pod_threshold: config.terminated_pod_gc_threshold,
        token_signer: key.map(|path| token_signer(path, seams)).transpose()?,
        node_ipam: node_ipam(config)?,
        pod_encryption: config.pod_encryption,
        node_monitor_grace_period: config.node_monitor_grace_period.0,
        disable_force_detach_on_timeout: config.disable_force_detach_on_timeout,
        deleted_volume_retention: retention.map_or(tuned.deleted_volume_retention, |span| span.0),
        signer,
        workers: config.workers.by_controller(),
        ..tuned
    })
}

fn tuned(tuning: &TuningOptions) -> Settings {
    Settings {
        autoscaling: autoscaling::Settings {
            period: tuning.horizontal_pod_autoscaler_sync_period.0,
            tolerance: tuning.horizontal_pod_autoscaler_tolerance,
            downscale_stabilization: tuning.horizontal_pod_autoscaler_downscale_stabilization.0,
            cpu_initialization: tuning.horizontal_pod_autoscaler_cpu_initialization_period.0,
            initial_readiness_delay: tuning.horizontal_pod_autoscaler_initial_readiness_delay.0,
        },
        eviction_rates: Rates {
            normal: tuning.node_eviction_rate,
            reduced: tuning.secondary_node_eviction_rate,
            small_zone_max: tuning.large_cluster_size_threshold,
            unhealthy_part: tuning.unhealthy_zone_threshold,
        },
        request_rate: tuning.request_rate(),
        legacy_token_period: tuning.legacy_service_account_token_clean_up_period.0,
        ..Settings::default()
    }
}

/// The key is read for each token: it may have been rotated, and tokens in Secrets are rare.
fn token_signer(path: &Path, seams: &Seams) -> Result<TokenSigner> {
    let (path, seams) = (path.to_path_buf(), seams.clone());
    let key = move || {
        let key = SigningKey::from_pem(&read(&path, &seams)?);
        key.map_err(|why| anyhow!("{}: {why}", path.display()))
    };
    key()?;
    Ok(TokenSigner::new(move |claims| {
        let claims = json::parse(claims.as_bytes().to_vec()).map_err(|error| error.to_string())?;
        key().map_err(|error| format!("{error:#}"))?.sign(&claims)
    }))
}

fn node_ipam(config: &ControllersConfig) -> Result<node_ipam::Settings, ConfigError> {
    let mut settings = node_ipam::Settings::default();
    if !config.allocate_node_cidrs {
        return Ok(settings);
    }
    for block in blocks("cluster-cidr", &config.cluster_cidr)? {
        let bits = config.node_mask_size(block.is_v6());
        settings.cluster.push((block, bits));
    }
    match settings.pools() {
        Ok(_) => Ok(settings),
        Err(error) => Err(wrong("cluster-cidr", error.to_string())),
    }
}

pub(super) fn blocks(key: &'static str, cidrs: &[String]) -> Result<Vec<Cidr>, ConfigError> {
    let block = |text: &String| {
        let block = Cidr::parse(text);
        block.ok_or_else(|| wrong(key, format!("`{text}` is not a CIDR")))
    };
    cidrs.iter().map(block).collect()
}

/// The provider that gives Services addresses from these pools.
pub(super) fn local_cloud(pools: &[String]) -> Result<cloud::Config, ConfigError> {
    let pool = |text: &String| {
        let range = cloud::local::plan::Range::parse(text);
        range.ok_or_else(|| {
            let message = format!("`{text}` is neither a CIDR nor a range FROM-TO");
            wrong("load-balancer-pools", message)
        })
    };
    let pools = pools.iter().map(pool).collect::<Result<_, _>>()?;
    Ok(cloud::Config::Local(cloud::local::Config { pools }))
}

/// Of the controllers that know the place.
pub(super) fn cloud(config: &CloudConfig) -> Result<Settings, ConfigError> {
    let cloud = match config.cloud_provider {
        CloudProvider::Local => local_cloud(&config.load_balancer_pools)?,
        CloudProvider::Grpc => {
            cloud::Config::Grpc(config.cloud_provider_address.clone().unwrap_or_default())
        }
    };
    Ok(Settings {
        controllers: config.controllers.clone(),
        cluster_name: config.cluster_name.clone(),
        pod_networks: blocks("cluster-cidr", &config.cluster_cidr)?,
        cloud,
        ..Settings::default()
    })
}

/// The desired state of the built-in ingress controller; `None` if masters leave it alone.
pub(super) fn ingress(config: &ServerConfig) -> Option<BuiltInIngress> {
    let image = config.control_plane.ingress_image.clone();
    match config.control_plane.ingress {
        Ingress::Unmanaged => None,
        Ingress::Traefik => Some(BuiltInIngress::Traefik { image }),
        Ingress::None => Some(BuiltInIngress::Removed),
    }
}

/// Of the scheduler.
pub(crate) fn scheduler(file: Option<&Path>, seams: &Seams) -> Result<scheduler::config::Config> {
    let Some(path) = file else {
        return Ok(scheduler::config::Config::default());
    };
    let config = scheduler::config::Config::parse(read(path, seams)?);
    Ok(config.map_err(|why| wrong("scheduler-config", format!("{}: {why}", path.display())))?)
}

pub(super) fn read(path: &Path, seams: &Seams) -> Result<Vec<u8>> {
    let bytes = seams.disk.read_text(path).map(String::into_bytes);
    bytes.with_context(|| format!("cannot read {}", path.display()))
}

pub(super) fn wrong(key: &'static str, message: String) -> ConfigError {
    ConfigError::Unusable(vec![Problem { key, message }])
}

#[cfg(test)]
mod tests {
    use deploy::config::values::Span;
    use deploy::config::{Declared, WorkerOptions};

    use super::*;

    #[test]
    fn the_declared_defaults_are_those_of_the_controllers() {
        let settings = controllers(&ControllersConfig::default(), None, &Seams::real());
        assert_eq!(settings.unwrap(), Settings::default());
    }

    #[test]
    fn a_master_derives_what_protects_volumes_from_its_other_settings() {
        let hours = |count: u64| Span::from_millis(count * 3_600_000);
        for (history, limit, expected) in [(168, None, 168), (24, Some(1), 1), (2, Some(9), 2)] {
            let mut config = ServerConfig::default();
            config.machines.fencing = limit.is_none();
            config.backup.backup_history = hours(history);
            config.control_plane.controllers.deleted_volume_retention = limit.map(hours);
            let settings = master_controllers(&config, &Seams::real()).unwrap();
            assert_eq!(settings.deleted_volume_retention, hours(expected).0);
            assert_eq!(settings.has_fencing, limit.is_none());
        }
    }

    #[test]
    fn each_number_of_workers_names_a_controller() {
        let table = WorkerOptions::table();
        let given = table.iter().map(|it| (it.key.clone(), 7)).collect();
        let workers = serde_json::from_value::<WorkerOptions>(given)
            .unwrap()
            .by_controller();
        let known = CONTROLLERS
            .iter()
            .filter(|row| workers.get(row.name) == Some(&7));
        assert_eq!(known.count(), table.len(), "{workers:?}");
    }
}

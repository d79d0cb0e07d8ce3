//! Validates the settings that a new master inherits from a backup against this machine.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use backups::archive::{self, S3Options, Target};
use deploy::config::BackupLocation;
use deploy::config::values::{Url, VipMode};
use deploy::master::{self, Master, Shared};
use node_network::announcer::Segment;
use seams::{Net, RealNet};
use serde_json::Value;
use tokio::time::timeout;

use crate::base::output::{chain, complain, say};
use crate::roles::validate::unwritable;

/// For a name server or an S3 service. Their failures are only warnings.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(10);

/// Drops the settings of `--unset`.
pub(super) fn unset(shared: &mut Shared, keys: &[String]) -> Result<()> {
    let inherited = shared.inherited();
    for key in keys {
        let all = inherited.join(", ");
        ensure!(
            inherited.contains(&key.as_str()),
            "--unset {key}: the backup has no such setting, only: {all}"
        );
    }
    keys.iter().for_each(|key| shared.unset(key));
    Ok(())
}

/// Fails with every setting that cannot work here. What an operator can supply after the restore is a warning.
pub(super) async fn check(shared: &Shared, master: &Master, is_forced: bool) -> Result<()> {
    let given = |key: &str| {
        let found = master.settings.iter().rfind(|(given, _)| given == key);
        found.map(|(_, value)| value.as_str())
    };
    let path = |key: &str| {
        let value = shared.settings.get(key).filter(|_| given(key).is_none())?;
        Some(Path::new(value.as_str()?)).filter(|path| path.is_absolute())
    };
    let mut problems = Vec::new();
    let mode = given("vip-mode").or_else(|| shared.settings.get("vip-mode")?.as_str());
    if let Some(vip) = given("vip").map_or(shared.vip(), |vip| vip.parse().ok())
        && mode.is_none_or(|mode| mode.parse() == Ok(VipMode::Layer2))
    {
        let problem = vip_problem(vip, given("vip-interface"), is_forced).await;
        problems.extend(problem.map(|why| format!("vip: {why}")));
    }
    if let Some(dir) = path("backup-target") {
        problems.extend(target_problem(dir).map(|why| format!("backup-target: {why}")));
    }
    if let Some(log) = path("audit-log-path").filter(|log| !log.exists()) {
        problems.extend(unwritable(log).map(|why| format!("audit-log-path: {why}")));
    }
    ensure!(
        problems.is_empty(),
        "settings of the backup do not fit this machine:\n  {}\nNothing was changed. Replace each with \
         --set KEY=VALUE, or drop it with --unset KEY",
        problems.join("\n  ")
    );
    for socket in kms_sockets(shared)
        .iter()
        .filter(|socket| !Path::new(socket).exists())
    {
        complain(&format!(
            "warning: no KMS plugin listens at {socket}: start it before the master"
        ));
    }
    let url = shared
        .control_plane
        .as_ref()
        .filter(|_| master.control_plane.is_none());
    if let Some(Ok(url)) = url.map(|url| url.parse::<Url>())
        && !matches!(
            timeout(REMOTE_TIMEOUT, RealNet.resolve(&url.host)).await,
            Ok(Ok(_))
        )
    {
        complain(&format!(
            "warning: control-plane: the host of {url} does not resolve on this machine"
        ));
    }
    let mut inherited = shared.inherited();
    inherited.retain(|key| given(key).is_none());
    if !inherited.is_empty() {
        say(&format!(
            "settings from the backup: {}",
            inherited.join(", ")
        ));
    }
    Ok(())
}

/// A warning if the master in `dir` has a bucket as its backup target, and may be unable to use it.
pub(super) async fn check_bucket(dir: &Path) -> Option<String> {
    let checked = async {
        let config = master::settings(dir)?;
        let Ok(Some(bucket @ BackupLocation::S3 { .. })) =
            config.backup.location(&config.store.data_dir)
        else {
            return anyhow::Ok(());
        };
        let environment = master::environment(dir)?;
        ensure!(
            config.backup.backup_s3_credentials_file.is_some()
                || environment
                    .iter()
                    .any(|(name, _)| name == "AWS_ACCESS_KEY_ID"),
            "once the master runs, pass the credentials for {bucket} to `trireme config set \
             backup-s3-credentials-file=FILE`, unless this machine has a role"
        );
        let target = Target::open(&bucket, &S3Options::of_master(&config.backup, environment))?;
        timeout(REMOTE_TIMEOUT, archive::list(&target)).await??;
        Ok(())
    };
    checked
        .await
        .err()
        .map(|error| format!("backup-target: {}", chain(&error)))
}

async fn vip_problem(vip: IpAddr, interface: Option<&str>, is_forced: bool) -> Option<String> {
    match Segment::find(vip, interface) {
        Err(error) => Some(format!(
            "{error}; --set vip-interface=NAME chooses an interface"
        )),
        Ok(_) if is_forced => None,
        // Without the capability to probe, the master reports a conflict when it runs.
        Ok(segment) => Some(format!(
            "the host {} has the address {vip}",
            segment.conflict().await.ok()??
        )),
    }
}

fn target_problem(dir: &Path) -> Option<String> {
    let hazard = match archive::check_durable(dir) {
        Ok(hazard) => hazard,
        Err(error) => return Some(error.to_string()),
    };
    if let Some(problem) = unwritable(dir) {
        return Some(problem);
    }
    let missing = (!dir.exists()).then(|| {
        format!(
            "{} does not exist. The master creates it: mount its disk first, if it has one",
            dir.display()
        )
    });
    if let Some(warning) = hazard.or(missing) {
        complain(&format!("warning: backup-target: {warning}"));
    }
    None
}

/// The paths in the encryption configuration. Abstract sockets have none.
fn kms_sockets(shared: &Shared) -> Vec<String> {
    let file = shared.encryption().unwrap_or_default();
    let configuration: Value = deploy::yaml::decode(file).unwrap_or_default();
    let rules = configuration["resources"].as_array().into_iter().flatten();
    let providers = rules
        .filter_map(|rule| rule["providers"].as_array())
        .flatten();
    let paths =
        providers.filter_map(|one| one["kms"]["endpoint"].as_str()?.strip_prefix("unix://"));
    paths
        .filter(|path| !path.starts_with("/@"))
        .map(String::from)
        .collect()
}

//! The settings of a master's scheduled backups and continuous archive.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::Problem;
use super::declare::settings;
use super::values::Span;

/// The value of `backup-target` that turns backups off.
const NONE: &str = "none";
/// The longest interval and history; it keeps date arithmetic in range.
const SPAN_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

settings! {
    /// Scheduled backups and the continuous archive.
    pub struct BackupConfig;

    section "Backups" {
        /// An absolute directory, `s3://BUCKET/PREFIX` or `none`.
        pub backup_target: Option<String>, value_name: "TARGET",
            shown_default: "`DATA-DIR-backups` after `init` or `join`, otherwise `none`";
        /// The time between backups.
        pub backup_interval: Span = "12h", unit: Millis(60_000, "12h");
        /// The number of backups to keep. Those younger than that many intervals, or needed for `backup-history`, are
        /// kept too. See [retention](../operate/backups.md#retention).
        pub backup_retention: u32 = 5;
        /// How far back any point can be restored. `0` turns the continuous archive off.
        pub backup_history: Span = "24h", unit: Millis(60_000, "7d");
        /// Whether each master also keeps a [local copy](../operate/s3.md#the-local-copy) in `DATA-DIR-backups` when
        /// `backup-target` is elsewhere.
        pub backup_local_copy: bool = true;
        /// For a master that `init` or `join` did not set up: a file with 64 random hexadecimal digits. Its backups
        /// hold no keys.
        pub backup_secret_file: Option<PathBuf>,
            change: Refused("replace the secret with `trireme backup secret --rotate`");
        /// The URL of the S3 service.
        pub backup_s3_endpoint: Option<String>, value_name: "URL", shown_default: "`AWS_ENDPOINT_URL`, or Amazon's";
        /// The region of the bucket.
        pub backup_s3_region: Option<String>, value_name: "REGION", shown_default: "`AWS_REGION`, or `us-east-1`";
        /// The [access key](../operate/s3.md#credentials) for the bucket, and the proxy's login. A change needs no
        /// restart.
        pub backup_s3_credentials_file: Option<PathBuf>, is_live: true,
            shown_default: "the `AWS_*` variables, or the machine's role";
        /// The CA bundle that verifies the service. A change needs no restart.
        pub backup_s3_ca_file: Option<PathBuf>, is_live: true, shown_default: "the machine's CAs";
        /// An HTTP proxy for the service, as `http://HOST:PORT`. A change needs no restart.
        pub backup_s3_proxy: Option<String>, is_live: true, value_name: "URL";
    },
    derived {
        /// In a running master, the current values of the settings that change without a restart.
        pub live_s3_access: Option<LiveS3Access>;
    },
}

/// The settings of a bucket that change without a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct S3Access {
    /// The file with the access key and the proxy's login.
    pub credentials_file: Option<PathBuf>,
    /// The CA bundle that verifies the service.
    pub ca_file: Option<PathBuf>,
    /// The URL of an HTTP proxy.
    pub proxy: Option<String>,
}

/// An [`S3Access`] that all clones share.
#[derive(Debug, Clone)]
pub struct LiveS3Access(Arc<Mutex<S3Access>>);

impl LiveS3Access {
    /// The current values.
    pub fn get(&self) -> S3Access {
        seams::lock(&self.0).clone()
    }
}

impl PartialEq for LiveS3Access {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl BackupConfig {
    /// Whether a setting decides where the backups go, or how that place is reached.
    pub fn is_target_setting(key: &str) -> bool {
        key == "backup-target" || key.starts_with("backup-s3-")
    }

    /// The credentials, CA bundle and proxy, as they were loaded.
    pub fn s3_access(&self) -> S3Access {
        S3Access {
            credentials_file: self.backup_s3_credentials_file.clone(),
            ca_file: self.backup_s3_ca_file.clone(),
            proxy: self.backup_s3_proxy.clone(),
        }
    }

    /// Lets [`Self::reload`] reach every bucket that is opened with these settings, or with a later clone.
    pub fn enable_reload(&mut self) {
        self.live_s3_access = Some(LiveS3Access(Arc::new(Mutex::new(self.s3_access()))));
    }

    /// Takes over the [`S3Access`] of newer settings, unless it is meant for a target that only a restart selects.
    pub fn reload(&self, newer: &Self) {
        if let Some(live) = &self.live_s3_access
            && self.backup_target == newer.backup_target
            && self.backup_s3_endpoint == newer.backup_s3_endpoint
        {
            *seams::lock(&live.0) = newer.s3_access();
        }
    }

    /// The directory of the local copy; `None` if there is none, or it is the target itself.
    pub fn local_copy(&self, data_dir: &Path) -> Option<BackupLocation> {
        let target = self.location(data_dir).ok()??;
        let copy = BackupLocation::beside(data_dir);
        (self.backup_local_copy && target != copy).then_some(copy)
    }

    /// The target of a master with this data directory; `None` if backups are off.
    ///
    /// # Errors
    /// If `backup-target` is malformed.
    pub fn location(&self, data_dir: &Path) -> Result<Option<BackupLocation>, String> {
        match self.backup_target.as_deref() {
            None => Ok(Some(BackupLocation::beside(data_dir))),
            Some(NONE) => Ok(None),
            Some(target) => target.parse().map(Some),
        }
    }

    pub(super) fn problems(&self, data_dir: &Path) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut reject = |key, message: &str| {
            let message = message.to_string();
            problems.push(Problem { key, message });
        };
        match self.location(data_dir) {
            Err(message) => reject("backup-target", &message),
            Ok(Some(BackupLocation::Directory(dir))) if dir.starts_with(data_dir) => {
                reject("backup-target", "must be outside the data directory");
            }
            Ok(_) => {}
        }
        if !(Duration::from_secs(1)..=SPAN_MAX).contains(&self.backup_interval.0) {
            let message =
                "must be between 1s and 10 years; `backup-target: none` turns backups off";
            reject("backup-interval", message);
        }
        if self.backup_history.0 > SPAN_MAX {
            reject("backup-history", "must be at most 10 years");
        }
        if self.backup_retention == 0 {
            reject("backup-retention", "must be at least 1");
        }
        if let Some(Err(message)) = self.backup_s3_endpoint.as_deref().map(check_endpoint) {
            reject("backup-s3-endpoint", &message);
        }
        if let Some(Err(message)) = self.backup_s3_proxy.as_deref().map(parse_proxy) {
            reject("backup-s3-proxy", &message);
        }
        problems
    }
}

/// Validates the URL of an S3 service.
pub fn check_endpoint(endpoint: &str) -> Result<(), String> {
    let is_valid = endpoint.parse::<http::Uri>().is_ok_and(|uri| {
        let has_user = uri.authority().is_some_and(|at| at.as_str().contains('@'));
        matches!(uri.scheme_str(), Some("http" | "https")) && !has_user && uri.query().is_none()
    });
    match is_valid {
        true => Ok(()),
        false => Err("the S3 endpoint must be a URL such as https://s3.example.com:9000".into()),
    }
}

/// Parses the URL of the proxy for an S3 service.
///
/// # Errors
/// If it is malformed, or holds a login: the values of settings are not secret.
pub fn parse_proxy(url: &str) -> Result<http::Uri, String> {
    if url.contains('@') {
        return Err(
            "the proxy's URL must have no login: put proxy_user and proxy_password into the file of S3 credentials"
                .into(),
        );
    }
    let uri = url.parse::<http::Uri>().ok();
    uri.filter(|uri| uri.scheme_str() == Some("http") && uri.path() == "/" && uri.query().is_none())
        .ok_or_else(|| "the proxy must be a URL such as http://squid.example.com:3128".into())
}

/// A directory or a bucket that holds backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupLocation {
    /// An absolute directory.
    Directory(PathBuf),
    /// A prefix in an S3 bucket.
    S3 {
        /// The bucket.
        bucket: String,
        /// The prefix, without slashes at its ends; may be empty.
        prefix: String,
    },
}

impl BackupLocation {
    /// The default: beside the data directory, so that it outlives a reset or restore.
    fn beside(data_dir: &Path) -> Self {
        Self::Directory(sibling(data_dir, "-backups"))
    }
}

/// The absolute path of `dir` with a suffix appended to its name.
pub fn sibling(dir: &Path, suffix: &str) -> PathBuf {
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
    let mut path = PathBuf::from_iter(absolute.components()).into_os_string();
    path.push(suffix);
    path.into()
}

impl FromStr for BackupLocation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is not an absolute directory, s3://BUCKET/PREFIX or none");
        let Some(rest) = text.strip_prefix("s3://") else {
            let dir = PathBuf::from_iter(Path::new(text).components());
            let is_valid = object_store::path::Path::from_absolute_path(&dir).is_ok();
            return is_valid.then_some(Self::Directory(dir)).ok_or_else(wrong);
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if bucket.is_empty() || !bucket.chars().all(is_allowed) {
            return Err(wrong());
        }
        let prefix = object_store::path::Path::parse(prefix).map_err(|_| wrong())?;
        Ok(Self::S3 {
            bucket: bucket.to_string(),
            prefix: prefix.to_string(),
        })
    }
}

impl fmt::Display for BackupLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(dir) => dir.display().fmt(f),
            Self::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ServerConfig, Sources, load};
    use super::*;

    fn location(target: Option<&str>) -> Result<Option<String>, String> {
        let config = BackupConfig {
            backup_target: target.map(String::from),
            ..BackupConfig::default()
        };
        let location = config.location(Path::new("/data/store/"))?;
        Ok(location.map(|location| location.to_string()))
    }

    #[test]
    fn targets_are_parsed() {
        assert_eq!(location(None).unwrap().unwrap(), "/data/store-backups");
        assert_eq!(location(Some("none")), Ok(None));
        assert_eq!(location(Some("/mnt/a b/")).unwrap().unwrap(), "/mnt/a b");
        assert_eq!(location(Some("s3://b/")).unwrap().unwrap(), "s3://b");
        assert_eq!(
            location(Some("s3://b/x/y/")).unwrap().unwrap(),
            "s3://b/x/y"
        );
        for wrong in ["", "off", "gs://b", "s3://", "s3://k:s@b", "s3://b/../x"] {
            assert!(location(Some(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn unusable_settings_are_named() {
        for (key, value) in [
            ("backup-target", "/var/lib/trireme/store/backups"),
            ("backup-interval", "0"),
            ("backup-history", "9999999h"),
            ("backup-retention", "0"),
            ("backup-s3-endpoint", "s3.example.com"),
            ("backup-s3-proxy", "squid.example.com:3128"),
            ("backup-s3-proxy", "http://me:hunter2@squid.example.com"),
        ] {
            let error = load::<ServerConfig>(&Sources::of_flags(&[(key, value)])).unwrap_err();
            assert!(error.to_string().contains(&format!("{key}: ")), "{error}");
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn only_a_target_elsewhere_has_a_local_copy() {
        for (target, is_wanted, has_copy) in [
            (Some("s3://b"), true, true),
            (Some("/mnt/backups"), true, true),
            (Some("s3://b"), false, false),
            (Some("/data/store-backups/"), true, false),
            (Some("none"), true, false),
            (None, true, false),
        ] {
            let config = BackupConfig {
                backup_target: target.map(String::from),
                backup_local_copy: is_wanted,
                ..BackupConfig::default()
            };
            let copy = config.local_copy(Path::new("/data/store"));
            assert_eq!(copy.is_some(), has_copy, "{target:?}");
        }
    }

    #[test]
    fn the_access_to_another_target_is_not_reloaded() {
        let mut running = BackupConfig::default();
        running.enable_reload();
        let live = running.live_s3_access.clone().unwrap();
        let mut newer = BackupConfig {
            backup_s3_proxy: Some("http://proxy".into()),
            backup_target: Some("s3://other".into()),
            ..BackupConfig::default()
        };
        running.reload(&newer);
        assert_eq!(live.get().proxy, None);
        newer.backup_target = None;
        running.reload(&newer);
        assert_eq!(live.get().proxy, newer.backup_s3_proxy);
    }
}

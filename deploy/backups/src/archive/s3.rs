//! The client of a bucket. It follows changes of its credentials, CA bundle and proxy while it is open.

mod credentials;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use deploy::config::{BackupConfig, LiveS3Access, S3Access, check_endpoint};
use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum, S3ConditionalPut};
use seams::{error_chain, lock};
use tokio::time::Instant;

use self::credentials::Credentials;
use super::http::{Dialer, Proxy, Transport};

/// How often a bucket that is in use reads its files again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Well above a bundle of all public CAs.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// How to reach an S3 service.
#[derive(Clone, Default)]
pub struct S3Options {
    /// The service's URL.
    pub endpoint: Option<String>,
    /// The bucket's region.
    pub region: Option<String>,
    /// The credentials, CA bundle and proxy.
    pub access: S3Access,
    /// In a running master, their current values. These replace `access`.
    pub live_access: Option<LiveS3Access>,
    /// Variables. The `AWS_*` ones give whatever is not set above.
    pub environment: Vec<(String, String)>,
    /// For commands: requests wait for minutes for the end of an outage, and report that to this function.
    pub on_wait: Option<fn(&str)>,
}

impl S3Options {
    /// The options of a master.
    pub fn of_master(config: &BackupConfig, environment: Vec<(String, String)>) -> Self {
        Self {
            endpoint: config.backup_s3_endpoint.clone(),
            region: config.backup_s3_region.clone(),
            access: config.s3_access(),
            live_access: config.live_s3_access.clone(),
            environment,
            on_wait: None,
        }
    }

    /// Reads the files.
    pub(super) fn load(&self) -> Result<Loaded, String> {
        let live = self.live_access.as_ref();
        let access = live.map_or_else(|| self.access.clone(), LiveS3Access::get);
        let credentials = access.credentials_file.as_deref().map(read_credentials);
        Ok(Loaded {
            credentials: credentials.transpose()?.unwrap_or_default(),
            ca: access.ca_file.as_deref().map(read).transpose()?,
            proxy: access.proxy,
        })
    }

    /// The settings of a client, by these options and then the variables.
    fn builder(&self, credentials: &Credentials) -> Result<AmazonS3Builder, String> {
        let mut builder = AmazonS3Builder::new();
        // Buckets with Object Lock require checksums. The SDKs' variable is for services that reject them.
        let checksums = self
            .environment
            .iter()
            .rfind(|(name, _)| name == "AWS_REQUEST_CHECKSUM_CALCULATION");
        if checksums.is_none_or(|(_, when)| !when.eq_ignore_ascii_case("when_required")) {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (name, value) in &self.environment {
            if let (true, Ok(key)) = (name.starts_with("AWS_"), name.to_lowercase().parse()) {
                // A session token belongs to the key that it was issued with.
                if key != AmazonS3ConfigKey::Token || credentials.key.is_none() {
                    builder = builder.with_config(key, value);
                }
            }
        }
        if let Some(key) = &credentials.key {
            builder = builder.with_access_key_id(&key.id);
            builder = builder.with_secret_access_key(&key.secret);
            if let Some(token) = &key.token {
                builder = builder.with_token(token);
            }
        }
        if let Some(endpoint) = &self.endpoint {
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        if let Some(region) = &self.region {
            builder = builder.with_region(region);
        }
        // The client panics on a value that does not fit into a URL or a header.
        for key in [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint] {
            let endpoint = builder.get_config_value(&key);
            endpoint.as_deref().map(check_endpoint).transpose()?;
        }
        for key in [
            AmazonS3ConfigKey::Region,
            AmazonS3ConfigKey::AccessKeyId,
            AmazonS3ConfigKey::Token,
        ] {
            let value = builder.get_config_value(&key).unwrap_or_default();
            if !value.chars().all(|c| c.is_ascii_graphic()) {
                return Err(format!("{} has invalid characters", key.as_ref()));
            }
        }
        Ok(builder)
    }

    fn connect(
        &self,
        bucket: &str,
        loaded: &Loaded,
        response_bytes_max: usize,
    ) -> Result<Arc<AmazonS3>, String> {
        let builder = self.builder(&loaded.credentials)?;
        let endpoint = builder
            .get_config_value(&AmazonS3ConfigKey::S3Endpoint)
            .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
        let login = loaded.credentials.proxy_login.as_deref();
        let proxy = loaded.proxy.as_ref();
        let proxy = proxy.map(|url| Proxy::new(url, login, endpoint.as_deref()));
        let dialer = Dialer::new(loaded.ca.as_deref(), proxy.transpose()?)?;
        // Masters have their own backoff, and report the error meanwhile. Commands wait in the transport.
        let retry = RetryConfig {
            max_retries: 2,
            retry_timeout: Duration::from_secs(10),
            ..RetryConfig::default()
        };
        let client = builder
            .with_bucket_name(bucket)
            .with_conditional_put(S3ConditionalPut::ETagMatch)
            // Some services lack or deny DeleteObjects.
            .with_disable_bulk_delete(true)
            .with_retry(retry)
            .with_http_connector(Transport::new(dialer, response_bytes_max, self.on_wait))
            .build();
        client.map(Arc::new).map_err(|error| error_chain(&error))
    }
}

/// An [`S3Access`] with the contents of its files.
#[derive(PartialEq)]
pub(super) struct Loaded {
    credentials: Credentials,
    ca: Option<String>,
    proxy: Option<String>,
}

/// An open bucket.
pub(super) struct Bucket {
    name: String,
    options: S3Options,
    response_bytes_max: usize,
    current: Mutex<Current>,
}

struct Current {
    client: Arc<AmazonS3>,
    loaded: Loaded,
    checked: Instant,
    /// Why the last reload failed. It is logged once.
    problem: Option<String>,
}

impl Bucket {
    /// Opens it without a request. Each response is buffered whole, up to the limit.
    pub(super) fn open(
        name: &str,
        options: &S3Options,
        response_bytes_max: usize,
    ) -> Result<Self, String> {
        let loaded = options.load()?;
        let current = Current {
            client: options.connect(name, &loaded, response_bytes_max)?,
            loaded,
            checked: Instant::now(),
            problem: None,
        };
        Ok(Self {
            name: name.into(),
            options: options.clone(),
            response_bytes_max,
            current: Mutex::new(current),
        })
    }

    /// The client for the next operation. A file that has become unusable leaves the previous one in use.
    pub(super) fn client(&self) -> Arc<AmazonS3> {
        let mut current = lock(&self.current);
        if current.checked.elapsed() >= RELOAD_INTERVAL {
            let problem = self.reload(&mut current).err();
            if problem.is_some() && problem != current.problem {
                tracing::warn!(
                    error = problem,
                    "cannot reload the S3 settings; keeping the previous ones"
                );
            }
            current.problem = problem;
            current.checked = Instant::now();
        }
        current.client.clone()
    }

    fn reload(&self, current: &mut Current) -> Result<(), String> {
        let loaded = self.options.load()?;
        if loaded != current.loaded {
            current.client = self
                .options
                .connect(&self.name, &loaded, self.response_bytes_max)?;
            current.loaded = loaded;
            tracing::info!(bucket = self.name, "reloaded the S3 settings");
        }
        Ok(())
    }
}

fn read(path: &Path) -> Result<String, String> {
    let text = deploy::files::read_text_bounded(path, FILE_BYTES_MAX);
    text.map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn read_credentials(path: &Path) -> Result<Credentials, String> {
    let parsed = Credentials::parse(&read(path)?);
    parsed.map_err(|why| format!("{} is not a file of S3 credentials: {why}", path.display()))
}

//! The self-signed serving certificate in an empty `cert-dir`.

use anyhow::{Context, Result};
use deploy::config::ApiServerConfig;
use deploy::files;

const NAMES: [&str; 5] = [
    "localhost",
    "127.0.0.1",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
];

/// Creates the certificate and its key if both are missing. If only one is, loading them fails later.
pub(super) fn ensure(config: &ApiServerConfig) -> Result<()> {
    let api = &config.api;
    let (Some(dir), Some(cert), Some(key)) = (
        &config.standalone.cert_dir,
        &api.tls_cert_file,
        &api.tls_private_key_file,
    ) else {
        return Ok(());
    };
    if cert.symlink_metadata().is_ok() || key.symlink_metadata().is_ok() {
        return Ok(());
    }
    let urls = api.advertise_api_urls.iter().chain([&api.listen_api_url]);
    let hosts = urls
        .filter(|url| !url.is_wildcard())
        .map(|url| url.host.clone());
    let pair =
        rcgen::generate_simple_self_signed(Vec::from_iter(hosts.chain(NAMES.map(String::from))))?;
    files::private_dir(dir)
        .and_then(|()| {
            files::replace(
                key,
                pair.signing_key.serialize_pem().as_bytes(),
                files::SECRET,
            )
        })
        .and_then(|()| files::replace(cert, pair.cert.pem().as_bytes(), files::PUBLIC))
        .with_context(|| format!("cannot write a serving certificate to {}", dir.display()))?;
    tracing::info!(path = %cert.display(), "created a self-signed serving certificate");
    Ok(())
}

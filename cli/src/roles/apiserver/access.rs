//! Who may ask the API and what they may do, as the settings say.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use apiserver_access::authentication::certificate::Trust;
use apiserver_access::authentication::front_proxy::FrontProxy;
use apiserver_access::authentication::jwt::ALGORITHMS;
use apiserver_access::authentication::static_tokens::StaticTokens;
use apiserver_access::authentication::{self, Anonymous, oidc, webhook};
use apiserver_access::authorization::{self, Wanted};
use apiserver_access::outbound::{self, ReviewVersion, kubeconfig};
use apiserver_access::service_account_tokens::Issuer;
use deploy::config::ApiConfig;
use seams::{Seams, Tasks};

use super::{WEBHOOK_PATIENCE, read, wrong};

/// What an identity provider may take for an answer.
const PROVIDER_PATIENCE: std::time::Duration = std::time::Duration::from_secs(30);
/// What load balancers and probes ask for. These paths change nothing, whatever the method.
const HEALTH_PATHS: [&str; 3] = ["/healthz", "/livez", "/readyz"];

/// Which credentials count.
pub(super) fn authentication(
    config: &ApiConfig,
    authorizers: &[Wanted],
    issuer: Option<&Arc<Issuer>>,
    seams: &Seams,
    tasks: &Tasks,
) -> Result<authentication::Config> {
    let audiences = config.options.tokens.audiences();
    let trust = |path: &Option<std::path::PathBuf>| match path {
        None => Ok(None),
        Some(path) => trust(path, seams, tasks).map(Some),
    };
    let front_proxy = trust(&config.requestheader_client_ca_file)?;
    let front_proxy = front_proxy.map(|trust| FrontProxy {
        trust,
        allowed_names: config.requestheader_allowed_names.clone(),
        user_headers: config.requestheader_username_headers.clone(),
        uid_headers: config.requestheader_uid_headers.clone(),
        group_headers: config.requestheader_group_headers.clone(),
        extra_prefixes: config.requestheader_extra_headers_prefix.clone(),
    });
    let client_ca = trust(&config.api_client_ca_file)?;
    if let (Some(proxy), Some(clients)) = (&front_proxy, &client_ca) {
        check_front_proxy(proxy, clients)?;
    }
    let static_tokens = match &config.token_auth_file {
        None => None,
        Some(path) => {
            let text = String::from_utf8(read(path, seams)?)?;
            let tokens = StaticTokens::parse(&text, &path.display().to_string());
            Some(tokens.map_err(|why| wrong(path, why))?)
        }
    };
    let webhook = match &config.authentication_token_webhook_config_file {
        None => None,
        Some(path) => {
            let (client, url) = kubeconfig::client(path, WEBHOOK_PATIENCE, seams)
                .map_err(|why| anyhow!("{why}"))?;
            let ttl = config.authentication_token_webhook_cache_ttl.0;
            let version = config
                .authentication_token_webhook_version
                .parse::<ReviewVersion>();
            let version =
                version.map_err(|why| anyhow!("authentication-token-webhook-version: {why}"))?;
            Some(webhook::webhook(
                client, &url, version, &audiences, ttl, seams,
            ))
        }
    };
    let (providers, of_file) = providers(config, seams)?;
    let anonymous = anonymous(config, of_file, authorizers)?;
    let providers = providers.into_iter();
    let oidc = providers.map(|provider| start_provider(provider, seams, tasks));
    let oidc = oidc.collect::<Result<_>>()?;
    Ok(authentication::Config {
        api_audiences: audiences,
        front_proxy,
        client_ca,
        static_tokens,
        service_account_issuers: config.options.tokens.service_account_issuer.clone(),
        service_account_keys: issuer.map(|issuer| issuer.keys()),
        bootstrap_tokens: config.options.enable_bootstrap_token_auth,
        oidc,
        webhook,
        anonymous,
        ..authentication::Config::default()
    })
}

/// Where requests need no credentials. `of_file` is what the authentication configuration says.
///
/// Upstream looks for `AlwaysAllow` only in the flags. Where files combine it with anonymous access everywhere, only
/// the health checks stay open here.
fn anonymous(
    config: &ApiConfig,
    of_file: Option<Anonymous>,
    authorizers: &[Wanted],
) -> Result<Anonymous> {
    let wanted = match of_file {
        Some(wanted) => wanted,
        None if config.allows_anonymous() => Anonymous::Everywhere,
        None => Anonymous::Nowhere,
    };
    ensure!(
        config.anonymous_auth || wanted == Anonymous::Nowhere,
        "anonymous: Forbidden: --anonymous-auth flag cannot be set when anonymous field is configured in \
         authentication configuration file"
    );
    let allows_all = authorizers
        .iter()
        .any(|one| matches!(one, Wanted::AlwaysAllow));
    if wanted == Anonymous::Everywhere && allows_all {
        tracing::warn!(
            "the AlwaysAllow authorizer limits anonymous requests to {}, so no machine can join: use another authorizer",
            HEALTH_PATHS.join(", ")
        );
        return Ok(Anonymous::On(HEALTH_PATHS.map(String::from).into()));
    }
    Ok(wanted)
}

/// Fails if every client with a certificate would pass for a front proxy, which may name any user.
fn check_front_proxy(proxy: &FrontProxy, clients: &Trust) -> Result<()> {
    let of_clients = clients.authorities();
    let is_shared = proxy
        .trust
        .authorities()
        .iter()
        .any(|one| of_clients.contains(one));
    ensure!(
        !is_shared || !proxy.allowed_names.is_empty(),
        "--requestheader-client-ca-file and --client-ca-file contain overlapping certificates; \
         --requestheader-allowed-names must be specified to ensure regular client certificates cannot set \
         authenticating proxy headers for arbitrary users"
    );
    Ok(())
}

/// Authorities of certificates, read again when their file changes.
fn trust(path: &Path, seams: &Seams, tasks: &Tasks) -> Result<Arc<Trust>> {
    let trust = Trust::new(&read(path, seams)?).map_err(|why| wrong(path, why))?;
    let trust = Arc::new(trust);
    trust.watch(path.to_path_buf(), seams.disk.clone(), tasks);
    Ok(trust)
}

type Providers = (Vec<oidc::Config>, Option<Anonymous>);

/// The identity providers of the configuration file, or the one of the settings.
fn providers(config: &ApiConfig, seams: &Seams) -> Result<Providers> {
    let reserved = &config.options.tokens.service_account_issuer;
    if let Some(path) = &config.authentication_config {
        return oidc::read(&read(path, seams)?, reserved).map_err(|why| wrong(path, why));
    }
    let Some(issuer) = &config.oidc_issuer_url else {
        return Ok((Vec::new(), None));
    };
    let is_unknown = |name: &&String| !ALGORITHMS.contains(&name.as_str());
    if let Some(name) = config.oidc_signing_algs.iter().find(is_unknown) {
        bail!(
            "oidc-signing-algs: {name:?} is not supported; use any of {}",
            ALGORITHMS.join(", ")
        );
    }
    let ca = match &config.oidc_ca_file {
        None => String::new(),
        Some(path) => {
            let pem = kubeconfig::read_nonempty(path, &*seams.disk);
            let pem = pem.with_context(|| format!("cannot read {}", path.display()))?;
            String::from_utf8(pem)?
        }
    };
    let claim = &config.oidc_username_claim;
    let prefix = username_prefix(config.oidc_username_prefix.as_deref(), claim, issuer);
    let required = config.oidc_required_claim.iter().map(|claim| {
        let pair = claim.split_once('=');
        let pair = pair.with_context(|| format!("oidc-required-claim: {claim:?} is not KEY=VALUE"));
        pair.map(|(key, value)| (key.to_string(), value.to_string()))
    });
    let provider = oidc::Config {
        issuer: issuer.clone(),
        discovery_url: None,
        ca,
        audiences: config.oidc_client_id.iter().cloned().collect(),
        algorithms: config.oidc_signing_algs.clone(),
        username: oidc::Claim {
            claim: claim.clone(),
            prefix,
        },
        groups: config.oidc_groups_claim.clone().map(|claim| oidc::Claim {
            claim,
            prefix: config.oidc_groups_prefix.clone().unwrap_or_default(),
        }),
        uid: None,
        required: required.collect::<Result<_>>()?,
        expressions: oidc::Expressions::default(),
    };
    provider
        .validate_issuer(reserved)
        .context("invalid authentication configuration")?;
    Ok((vec![provider], None))
}

/// As upstream, an empty prefix is the default one. Otherwise the provider's users could take any name.
fn username_prefix(given: Option<&str>, claim: &str, issuer: &str) -> String {
    match given.unwrap_or_default() {
        "-" => String::new(),
        "" if claim != "email" => format!("{issuer}#"),
        prefix => prefix.to_string(),
    }
}

/// An identity provider, whose keys are fetched from now on.
fn start_provider(
    config: oidc::Config,
    seams: &Seams,
    tasks: &Tasks,
) -> Result<Arc<oidc::Provider>> {
    let identity = outbound::Identity {
        ca: config.ca.as_bytes(),
        ..outbound::Identity::default()
    };
    let client = outbound::Client::new(&identity, PROVIDER_PATIENCE, seams)
        .map_err(|why| anyhow!("identity provider {}: {why}", config.issuer))?;
    let provider = oidc::Provider::new(config, client, seams);
    provider.start(tasks);
    Ok(provider)
}

/// Who says what users may do.
pub(super) fn authorization(config: &ApiConfig, seams: &Seams) -> Result<Vec<Wanted>> {
    if let Some(path) = &config.authorization_config {
        return authorization::read_config(&read(path, seams)?, seams)
            .map_err(|why| wrong(path, why));
    }
    let modes = config.authorization_mode.iter();
    modes
        .map(|mode| match &**mode {
            "AlwaysAllow" => Ok(Wanted::AlwaysAllow),
            "AlwaysDeny" => Ok(Wanted::AlwaysDeny),
            "Node" => Ok(Wanted::Node),
            "RBAC" => Ok(Wanted::Rbac),
            "Webhook" => authorization_webhook(config, seams),
            // Others were refused when the settings were read.
            other => Err(anyhow!("authorization-mode: {other:?} is not known")),
        })
        .collect()
}

fn authorization_webhook(config: &ApiConfig, seams: &Seams) -> Result<Wanted> {
    let path = config.authorization_webhook_config_file.as_ref();
    let path =
        path.context("authorization-mode Webhook needs authorization-webhook-config-file")?;
    let (client, url) =
        kubeconfig::client(path, WEBHOOK_PATIENCE, seams).map_err(|why| anyhow!("{why}"))?;
    let version = config
        .authorization_webhook_version
        .parse::<ReviewVersion>();
    let settings = authorization::webhook::Config {
        url,
        version: version.map_err(|why| anyhow!("authorization-webhook-version: {why}"))?,
        authorized_ttl: config.authorization_webhook_cache_authorized_ttl.0,
        unauthorized_ttl: config.authorization_webhook_cache_unauthorized_ttl.0,
        ..authorization::webhook::Config::default()
    };
    let webhook = authorization::webhook::Webhook::new(client, settings, seams);
    Ok(Wanted::Webhook(Arc::new(webhook)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dash_or_the_email_claim_leaves_names_without_a_prefix() {
        for (given, claim, wanted) in [
            (None, "sub", "i#"),
            (Some(""), "sub", "i#"),
            (Some("-"), "sub", ""),
            (None, "email", ""),
            (Some("p:"), "email", "p:"),
        ] {
            assert_eq!(
                username_prefix(given, claim, "i"),
                wanted,
                "{given:?} {claim}"
            );
        }
    }
}

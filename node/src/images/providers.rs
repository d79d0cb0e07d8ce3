//! Image credential providers: programs on the node that return short-lived registry logins.
//!
//! `files` loads their `config`. A `runner` speaks the `protocol` with one of them, and keeps its
//! `cache`. `accounts` supplies service account tokens.

mod accounts;
mod cache;
mod config;
mod files;
mod protocol;
mod runner;
mod stderr;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::metrics::PROVIDER_CONFIG;

use super::credentials::{Credential, Keyring, Owner, covers};
use accounts::{AccountError, Accounts};
pub use files::{CredentialProviders, CredentialProvidersError};
use runner::{RunError, Runner};

/// Each credential costs a request to the registry while the pull holds a slot.
const MAX_CREDENTIALS_PER_PROVIDER: usize = 8;

pub(super) struct Providers {
    runners: Vec<Runner>,
    pub(super) accounts: Accounts,
}

/// The result of all providers for one pull.
#[derive(Default)]
pub(super) struct Provided {
    pub(super) credentials: Vec<Credential>,
    /// Why matching providers gave none, for the message of a failed pull.
    pub(super) failures: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
enum ProviderError {
    #[error(transparent)]
    Account(#[from] AccountError),
    #[error(transparent)]
    Run(#[from] RunError),
    #[error("it returned no login for this image")]
    NoLogin,
}

impl Providers {
    pub(super) fn new(ctx: &Context, loaded: CredentialProviders) -> Self {
        let CredentialProviders {
            specs,
            bin_dir,
            hash,
            ..
        } = loaded;
        if let Some(hash) = hash {
            PROVIDER_CONFIG.of(&[&hash]).set(1);
        }
        Self {
            runners: specs
                .into_iter()
                .map(|spec| Runner::new(spec, &bin_dir))
                .collect(),
            accounts: Accounts::new(ctx),
        }
    }

    /// Queries the providers that match a normalized repository, side by side.
    pub(super) async fn lookup(&self, pod: &Pod, repository: &str) -> Provided {
        let (mut names, mut queries) = (Vec::new(), Vec::new());
        for runner in &self.runners {
            if runner
                .spec
                .match_images
                .iter()
                .any(|pattern| covers(pattern, repository))
            {
                names.push(&runner.spec.name);
                queries.push(self.query(runner, pod, repository));
            }
        }
        let results = join_all(queries).await;
        let mut provided = Provided::default();
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(credentials) => provided.credentials.extend(credentials),
                Err(error) => provided
                    .failures
                    .push(format!("credential provider {name}: {error}")),
            }
        }
        provided
    }

    async fn query(
        &self,
        runner: &Runner,
        pod: &Pod,
        repository: &str,
    ) -> Result<Vec<Credential>, ProviderError> {
        let account = match &runner.spec.token_attributes {
            Some(attributes) => self.accounts.get(pod, attributes).await?,
            None => None,
        };
        let response = runner.response(repository, account.as_ref()).await?;
        let owner = account.map_or(Owner::Node, |one| Owner::ServiceAccount(one.identity.uid));
        let mut keyring = Keyring::default();
        for (pattern, login) in response.auth.iter().flatten() {
            keyring.insert(
                pattern,
                login.username.clone(),
                login.password.clone(),
                owner.clone(),
            );
        }
        let mut credentials = keyring.lookup(repository);
        credentials.truncate(MAX_CREDENTIALS_PER_PROVIDER);
        match credentials.is_empty() {
            true => Err(ProviderError::NoLogin),
            false => Ok(credentials),
        }
    }
}

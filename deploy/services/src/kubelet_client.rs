//! Takes the groups out of a master's kubelet client certificate, which earlier releases put into `system:masters`.
//!
//! It waits until the certificate's name alone is authorized. Kubelets would otherwise reject logs and exec, and cache
//! the rejection.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use apiserver::health::has_started;
use apiserver::instance::Api;
use apiserver_access::authorization::Attributes;
use apiserver_protocol::user::{AUTHENTICATED, User};
use deploy::config::ApiConfig;
use deploy::pki::Request;
use deploy::pki::ledger::Ledger;
use seams::{Backoff, Duty, Evidence};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Before each attempt. The first delay lets the role binding reach all masters, since a kubelet may ask any of them.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// What kubelets check for exec, for logs and for the Metrics API: verbs, and subresources of `nodes`.
const RIGHTS: [(&str, &str); 3] = [("create", "proxy"), ("get", "proxy"), ("get", "stats")];

/// Starts the task, if the master issues its certificates itself.
pub fn start(config: &ApiConfig, api: &Arc<Api>) {
    let certificate = config.kubelet_client_certificate.as_deref();
    let pki = certificate.and_then(Path::parent);
    if let Some(pki) = pki.filter(|pki| Ledger::exists(pki)).map(Path::to_path_buf) {
        let goal = "confine the kubelet client certificate to the role system:kubelet-api-admin";
        let duty = Duty::new("kubelet-client", goal);
        api.keep(duty, move |api, evidence| run(api, pki.clone(), evidence));
    }
}

async fn run(api: Arc<Api>, pki: PathBuf, evidence: Evidence) {
    while !has_started(&api) {
        sleep(POLL_INTERVAL).await;
    }
    let mut backoff = BACKOFF;
    loop {
        sleep(backoff.next_exact()).await;
        if evidence.attempt(narrow(&api, pki.clone())).await.is_ok() {
            return;
        }
    }
}

async fn narrow(api: &Api, pki: PathBuf) -> Result<()> {
    let request = Request::kubelet_client();
    let user = User::new(&request.common_name, &[AUTHENTICATED]);
    for (verb, subresource) in RIGHTS {
        let wanted = Attributes {
            subresource,
            ..Attributes::resource(&user, verb, "", "nodes")
        };
        let allowed = api.authorizer.require(&wanted).await;
        allowed.map_err(|status| anyhow::Error::msg(status.message))?;
    }
    let reissue = move || Ledger::open(&pki)?.set_request("kubelet-client", &request);
    if api.tasks.blocking(reissue).await? {
        tracing::info!("reissued the kubelet client certificate without a group");
    }
    Ok(())
}

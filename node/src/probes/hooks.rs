//! The handlers of `postStart` and `preStop` hooks.

use std::time::Duration;

use api::values::go::quote;
use client::{EventType, View};
use http::header::AUTHORIZATION;
use http_body::Body as _;
use k8s_openapi::api::core::v1::{HTTPGetAction, LifecycleHandler};
use node_base::spec::PodExt;
use seams::Net;
use tokio::time::sleep;

use super::http::{Get, HttpError};
use super::{MAX_OUTPUT_BYTES, Prober, Target, exec_output};

/// The exec hooks that a pod runs at a time, whatever its size: a `preStop` hook that waits uses up the grace period.
pub(super) const MAX_PARALLEL_HOOKS: usize = 8;

impl Prober {
    /// Runs a hook to its end. The caller sets the deadline.
    pub(crate) async fn hook(
        &self,
        target: &Target,
        handler: &LifecycleHandler,
    ) -> Result<(), String> {
        let (hook, result) = if let Some(action) = &handler.exec {
            let command = action.command.as_deref().unwrap_or_default();
            let hook = format!("Exec lifecycle hook ([{}])", command.join(" "));
            (hook, self.exec_hook(target, command).await)
        } else if let Some(action) = &handler.http_get {
            let path = action.path.as_deref().unwrap_or_default();
            let hook = format!("HTTP lifecycle hook ({path})");
            (hook, self.http_hook(target, action).await)
        } else if let Some(action) = &handler.sleep {
            sleep(Duration::from_secs(action.seconds.try_into().unwrap_or(0))).await;
            return Ok(());
        } else {
            return Err("Cannot run handler: only exec, httpGet and sleep are supported".into());
        };
        result.map_err(|error| {
            let (container, pod) = (quote(&target.container.name), &target.pod);
            let pod = format!("\"{}_{}({})\"", pod.name(), pod.namespace(), pod.uid());
            format!("{hook} for Container {container} in Pod {pod} failed - error: {error}")
        })
    }

    async fn exec_hook(&self, target: &Target, command: &[String]) -> Result<(), String> {
        let uid = target.pod.uid();
        let _permit = self.exec_hooks.acquire(uid, MAX_PARALLEL_HOOKS).await;
        let response = self
            .runtime
            .exec_sync(&target.container_id, command, Duration::ZERO);
        let response = response.await.map_err(|error| error.to_string())?;
        match response.exit_code {
            0 => Ok(()),
            code => Err(format!(
                "command '{}' exited with {code}, message: {}",
                command.join(" "),
                quote(&exec_output(&response))
            )),
        }
    }

    /// Any response is a success, whatever its status.
    async fn http_hook(&self, target: &Target, action: &HTTPGetAction) -> Result<(), String> {
        let net = &*self.ctx.seams.net;
        let agent = format!("kube-lifecycle/{}", self.ctx.informers.minor().get());
        let mut get = Get::new(action, target, &agent)?;
        get.offers_http2 = false;
        let Err(error) = call(&get, net).await else {
            return Ok(());
        };
        let message = format!("Get \"{}\": {error}", get.url);
        if !matches!(error, HttpError::NotTls) {
            return Err(message);
        }
        // Kubelets once ignored the scheme, and manifests still depend on that.
        get.url.is_tls = false;
        get.headers.remove(AUTHORIZATION);
        call(&get, net).await.map_err(|_| message)?;
        let message = format!(
            "request to HTTPS lifecycle hook {} got HTTP response, retry with HTTP succeeded",
            get.url.address
        );
        let (recorder, pod) = (&self.ctx.recorder, target.pod.reference());
        recorder.event(&pod, EventType::Warning, "LifecycleHTTPFallback", message);
        Ok(())
    }
}

/// Waits for the end of a short body, since a server may send the head before it does the hook's work.
async fn call(get: &Get, net: &dyn Net) -> Result<(), HttpError> {
    let reply = get.send(net).await?;
    if reply.response.body().size_hint().lower() <= MAX_OUTPUT_BYTES as u64 {
        // The server may exit in the middle of it.
        _ = reply.body().await;
    }
    Ok(())
}

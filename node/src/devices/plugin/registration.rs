//! Accepts plugins, on `device-plugins/kubelet.sock` and from the plugin registry, and follows
//! their devices. A plugin whose `ListAndWatch` has ended must register again.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use async_trait::async_trait;
use futures::FutureExt;
use node_base::files::if_exists;
use node_base::metrics::DEVICE_REGISTRATIONS;
use seams::Evidence;
use tokio::time::{Instant, sleep};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::DevicePlugins;
use super::client::Client;
use super::error::Error;
use super::inventory::{Listing, SessionId};
use super::proto::registration_server::{Registration, RegistrationServer};
use super::proto::{Empty, RegisterRequest};
use crate::devices::socket;
use crate::grpc::{CallError, bounded};
use crate::plugins::{Handler, Plugin, Rejection};
use crate::resources::amounts::is_extended;

const VERSION: &str = "v1beta1";
/// Limits the Node updates and the CPU time that a flapping plugin causes.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// The number of queued listings that one update can skip.
const MAX_SKIPPED: usize = 100;

impl DevicePlugins {
    /// Plugins register again when their socket disappears or the agent's appears.
    pub(super) async fn serve(self, evidence: Evidence) {
        let directory = self.ctx.config.device_plugins_dir();
        let path = directory.clone();
        if let Err(error) = self.ctx.tasks.blocking(move || remove_sockets(&path)).await {
            tracing::warn!(?directory, %error, "cannot remove old sockets; device plugins may need a restart");
        }
        let routes = Routes::new(RegistrationServer::new(self));
        socket::serve(&directory, routes, evidence).await;
    }

    async fn connect(
        &self,
        resource: &str,
        endpoint: &Path,
        versions: &[String],
    ) -> Result<(), Error> {
        validate(resource, versions)?;
        self.checkpoint.clone()?;
        let client = Arc::new(Client::connect(endpoint).await?);
        let now = Instant::now();
        let (session, ended) = self.change(|state| {
            state
                .inventory
                .open(resource, endpoint, client.clone(), now)
        })?;
        DEVICE_REGISTRATIONS.of(&[resource]).inc();
        tracing::info!(resource, ?endpoint, "registered a device plugin");
        let (plugins, resource) = (self.clone(), resource.to_string());
        self.ctx.spawn_transient("device plugin", async move {
            let following = plugins.follow(&resource, session, &client);
            if let Some(result) = ended.run_until_cancelled(following).await {
                let error = result.err().map(tracing::field::display);
                tracing::warn!(
                    resource,
                    error,
                    "lost a device plugin: its ListAndWatch has ended"
                );
                plugins.change(|state| state.inventory.close(&resource, session, Instant::now()));
            }
        });
        Ok(())
    }

    async fn follow(
        &self,
        resource: &str,
        session: SessionId,
        client: &Client,
    ) -> Result<(), CallError> {
        // Before any capacity is advertised: after a crash, pods would take an unsaved resource
        // for a mere counter, and run without their devices.
        let mut backoff = socket::backoff();
        while let Err(error) = self.save().await {
            tracing::warn!(resource, %error, "cannot advertise the devices; check the node's disk");
            sleep(backoff.next_exact()).await;
        }
        let (mut stream, mut last) = (client.list_and_watch().await?, None);
        while let Some(mut list) = stream.message().await? {
            for _ in 0..MAX_SKIPPED {
                match stream.message().now_or_never().transpose()?.flatten() {
                    Some(newer) => list = newer,
                    None => break,
                }
            }
            let listing = Listing::new(list.devices);
            if last.as_ref() != Some(&listing) {
                last = Some(listing.clone());
                let now = Instant::now();
                self.change(|state| state.inventory.listed(resource, session, listing, now));
                self.save_or_log().await;
            }
            sleep(UPDATE_INTERVAL).await;
        }
        Ok(())
    }
}

#[async_trait]
impl Registration for DevicePlugins {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        let directory = self.ctx.config.device_plugins_dir();
        let endpoint = directory.join(request.endpoint.trim_start_matches('/'));
        let (resource, versions) = (request.resource_name, [request.version]);
        if let Err(error) = self.connect(&resource, &endpoint, &versions).await {
            let resource = bounded(&resource);
            tracing::warn!(resource, %error, "rejected a device plugin");
            return Err(Status::unknown(format!(
                "cannot register {resource}: {error}"
            )));
        }
        Ok(Response::new(Empty {}))
    }
}

#[async_trait]
impl Handler for DevicePlugins {
    async fn register(&self, plugin: &Plugin) -> Result<(), Rejection> {
        let connected = self.connect(&plugin.name, &plugin.endpoint, &plugin.versions);
        Ok(connected.await?)
    }

    async fn deregister(&self, plugin: &Plugin) {
        let (Plugin { name, endpoint, .. }, now) = (plugin, Instant::now());
        self.change(|state| state.inventory.close_endpoint(name, endpoint, now));
    }
}

/// A name that the API server rejects would block all updates of the Node's status.
fn validate(resource: &str, versions: &[String]) -> Result<(), Error> {
    if !versions.iter().any(|version| version == VERSION) {
        return Err(Error::Version);
    }
    let is_reserved = resource.contains("kubernetes.io/") || resource.starts_with("requests.");
    let is_well_formed = api::name::label_key(&format!("requests.{resource}")).is_empty();
    if !is_extended(resource) || is_reserved || !is_well_formed {
        return Err(Error::ResourceName);
    }
    Ok(())
}

fn remove_sockets(directory: &Path) -> io::Result<()> {
    for entry in if_exists(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        if entry.file_type()?.is_socket() {
            if_exists(fs::remove_file(entry.path()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_versions_are_validated() {
        let versions = ["v2".to_string(), VERSION.into()];
        assert_eq!(validate("nvidia.com/mig-1g.5gb", &versions), Ok(()));
        assert_eq!(validate("a.io/gpu", &versions[..1]), Err(Error::Version));
        for name in [
            "",
            "cpu",
            "/gpu",
            "a.io/",
            "a.io/b/c",
            "x.kubernetes.io/gpu",
            "requests.a.io/gpu",
        ] {
            assert_eq!(
                validate(name, &versions),
                Err(Error::ResourceName),
                "{name}"
            );
        }
    }
}

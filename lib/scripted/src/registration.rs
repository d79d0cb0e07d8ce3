//! The service on a plugin's socket in `plugins_registry/`.

use std::path::Path;
use std::sync::{Arc, Mutex};

use seams::lock;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::proto::pluginregistration::{
    InfoRequest, PluginInfo, RegistrationStatus, RegistrationStatusResponse, registration_server,
};

/// Announces a plugin and keeps the agent's response, which clones share.
#[derive(Clone)]
pub struct Registration {
    info: PluginInfo,
    status: Arc<Mutex<Option<RegistrationStatus>>>,
}

impl Registration {
    /// `kind` is the plugin's type, such as `CSIPlugin`.
    pub fn new(kind: &str, name: &str, endpoint: &Path, versions: &[&str]) -> Self {
        Self {
            info: PluginInfo {
                r#type: kind.into(),
                name: name.into(),
                endpoint: endpoint.display().to_string(),
                supported_versions: versions.iter().copied().map(String::from).collect(),
            },
            status: Arc::default(),
        }
    }

    /// The routes of the registration socket.
    pub fn routes(&self) -> Routes {
        Routes::new(registration_server::RegistrationServer::new(self.clone()))
    }

    /// The outcome of the latest attempt to register.
    pub fn status(&self) -> Option<Result<(), String>> {
        let status = lock(&self.status).clone()?;
        Some(status.plugin_registered.then_some(()).ok_or(status.error))
    }
}

#[tonic::async_trait]
impl registration_server::Registration for Registration {
    async fn get_info(&self, _: Request<InfoRequest>) -> Result<Response<PluginInfo>, Status> {
        Ok(Response::new(self.info.clone()))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Result<Response<RegistrationStatusResponse>, Status> {
        *lock(&self.status) = Some(request.into_inner());
        Ok(Response::new(RegistrationStatusResponse {}))
    }
}

//! The driver's process on one node, with its registrar.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use hosts::Host;
use seams::lock;
use tonic::service::Routes;

use super::script::Script;
use super::service::Service;
use super::{Action, Call, DRIVER, Storage, Trap};
use crate::proto::csi::v1::node_server::NodeServer;
use crate::{Registration, Server};

/// The node plugin. Dropping it kills it; its mounts end with the node.
pub struct Driver {
    host: Host,
    service: Service,
    running: Mutex<Option<(Server, Registration)>>,
}

impl Driver {
    /// Starts the plugin on a host that has its own `/var/lib/kubelet`.
    pub fn start(storage: &Storage, node: &str, host: &Host) -> io::Result<Driver> {
        let driver = Driver {
            host: host.clone(),
            service: Service {
                node: node.into(),
                storage: storage.clone(),
                script: Script::default(),
            },
            running: Mutex::default(),
        };
        driver.restart()?;
        Ok(driver)
    }

    /// Kills it if it runs, and starts it with new sockets.
    pub fn restart(&self) -> io::Result<()> {
        self.kill();
        let endpoint = socket("plugins");
        let registration = Registration::new("CSIPlugin", DRIVER, &endpoint, &["1.0.0"]);
        let sockets = vec![
            (endpoint, Routes::new(NodeServer::new(self.service.clone()))),
            (socket("plugins_registry"), registration.routes()),
        ];
        *lock(&self.running) = Some((Server::start(Some(&self.host), sockets)?, registration));
        Ok(())
    }

    /// Breaks off its calls, and leaves its sockets behind.
    pub fn kill(&self) {
        *lock(&self.running) = None;
    }

    /// Stops it and removes its sockets.
    pub fn stop(&self) {
        if let Some((server, _)) = lock(&self.running).take() {
            server.stop();
        }
    }

    /// The outcome of its latest registration since it started.
    pub fn registration(&self) -> Option<Result<(), String>> {
        lock(&self.running).as_ref()?.1.status()
    }

    /// Makes these calls misbehave, for one volume or for all.
    pub fn trap(&self, calls: &[Call], volume: Option<&str>, action: Action) -> Trap {
        self.service.script.trap(calls, volume, action)
    }
}

fn socket(dir: &str) -> PathBuf {
    Path::new("/var/lib/kubelet").join(format!("{dir}/{DRIVER}.sock"))
}

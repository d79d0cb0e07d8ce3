//! A real API server for the tests of the controllers.

use apiserver::in_process::InProcess;
use apiserver::testing::Server;
use apiserver_protocol::user::{MASTERS, User};
use client::transport::transport;
use client::{Access, Identity};
use controllers::Settings;
use controllers::manager::Manager;
use seams::{Seams, Tasks};

use crate::Config;

pub(crate) struct Cluster {
    pub(crate) server: Server,
    pub(crate) admin: kube::Client,
}

impl Cluster {
    pub(crate) async fn start() -> Self {
        let server = Server::start().await;
        let admin = transport(server.service(User::new("admin", &[MASTERS])));
        let admin = kube::Client::new(admin, "default");
        Self { server, admin }
    }

    /// Runs the controllers that `config` enables, as a new leader does, until the tasks are shut down.
    pub(crate) fn lead(&self, config: Config) -> Tasks {
        self.candidate(config).lead()
    }

    /// Warms the same controllers, as a standby does.
    pub(crate) fn stand_by(&self, config: Config) -> Candidate {
        let standby = self.candidate(config);
        standby.manager.warm();
        standby
    }

    fn candidate(&self, config: Config) -> Candidate {
        let api = self.server.api.clone();
        let access = Access::new("kube-controller-manager", move |identity: &Identity| {
            let user = match identity.user() {
                Some((name, _)) => User::new(&name, &[MASTERS]),
                None => User::new("system:kube-controller-manager", &[]),
            };
            transport(InProcess::new(api.clone(), user))
        });
        let (mut rows, mut settings) = (Vec::new(), Settings::default());
        crate::register(config, &mut rows, &mut settings);
        let seams = Seams::real();
        let tasks = seams.tasks();
        let manager = Manager::new(&rows, access, settings, &seams, &tasks);
        Candidate { manager, tasks }
    }
}

/// A controller manager that does not lead yet.
pub(crate) struct Candidate {
    pub(crate) manager: Manager,
    tasks: Tasks,
}

impl Candidate {
    pub(crate) fn lead(self) -> Tasks {
        let Self { manager, tasks } = self;
        let term = tasks.clone();
        tasks.spawn("controllers", async move { manager.run(None, &term).await });
        tasks
    }
}

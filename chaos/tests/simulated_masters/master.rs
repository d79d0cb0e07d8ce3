//! The API server, controllers and scheduler on top of a simulated member, composed as in `trireme server`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apiserver::in_process::InProcess;
use apiserver::instance::Api;
use apiserver::tls::Tls;
use apiserver::{server, testing};
use apiserver_access::outbound::backend::{Backends, KubeletFiles};
use apiserver_protocol::user::User;
use client::transport::transport;
use client::{Access, Elector, Identity, Leadership, election};
use controllers::manager::{CONTROLLERS, Manager};
use controllers::{Settings, controller};
use deploy::config::ServerConfig;
use raft_store::member::Member;
use scheduler::metrics::Metrics;
use scheduler::run::Scheduler;
use seams::fault_disk::FaultDisk;
use seams::{Disk, Seams, Tasks};
use services::failover::{exited, locality, majority_clock};
use simulation::cluster::host_name;
use simulation::system::Drain;
use tokio::time::sleep;

const API_PORT: u16 = 6443;
/// The least that the settings allow.
const DEAD_VOTER_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const CONTROLLER_MANAGER: &str = "kube-controller-manager";
pub(crate) const SCHEDULER: &str = "kube-scheduler";

/// The keys that all masters share, in PEM. They are random; Ed25519 gives every TLS handshake the same length.
pub(crate) struct Keys {
    pub(crate) certificate: String,
    key: String,
    token_key: String,
}

impl Keys {
    pub(crate) fn generate(hosts: usize) -> Keys {
        let names: Vec<String> = (0..hosts).map(host_name).collect();
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
        let mut params = rcgen::CertificateParams::new(names).expect("valid names");
        params.serial_number = Some(1.into());
        Keys {
            certificate: params.self_signed(&key).expect("a certificate").pem(),
            key: key.serialize_pem(),
            token_key: testing::key(),
        }
    }
}

pub(crate) fn api_url(at: usize) -> String {
    format!("https://{}:{API_PORT}", host_name(at))
}

/// Starts a master, which runs until its host crashes.
pub(crate) async fn start(
    at: usize,
    member: &Member,
    keys: &Keys,
    is_spare: bool,
) -> turmoil::Result<Drain> {
    let seams = member.seams();
    let corrected = majority_clock::correct(seams, member);
    let tasks = seams.tasks();
    let candidate = Candidate {
        api: api_server(at, member, keys, &corrected, &seams.tasks()).await?,
        member: member.clone(),
        exited: exited::watch(member, &tasks),
        replaceable: locality::replaceable(member, &tasks),
        tasks,
    };
    let settings = Settings::default();
    let settings = Settings {
        controllers: controller::wanted_in_master(CONTROLLERS, &settings.controllers),
        ..settings
    };
    let access = candidate.access(CONTROLLER_MANAGER);
    let manager = Manager::new(CONTROLLERS, access, settings, seams, &candidate.tasks);
    let manager = Arc::new(manager);
    manager.warm();
    candidate.compete(CONTROLLER_MANAGER, move |term| {
        let manager = manager.clone();
        async move { manager.lead(term).await }
    });
    let scheduler = Arc::new(Scheduler::new(
        candidate.access(SCHEDULER),
        scheduler::config::Config::default(),
        member.name(),
        Metrics::default(),
        seams,
        &candidate.tasks,
    ));
    candidate.compete(SCHEDULER, move |term| {
        let scheduler = scheduler.clone();
        async move { scheduler.lead(term).await }
    });
    let mut config = ServerConfig::default();
    config.spares.spare = is_spare;
    config.spares.dead_voter_timeout.0 = DEAD_VOTER_TIMEOUT;
    services::spares::start(&config, member, &candidate.tasks);
    Ok(Box::pin(async move {
        candidate.tasks.shutdown().await;
        candidate.api.leave();
        candidate.api.tasks.shutdown().await;
    }))
}

async fn api_server(
    at: usize,
    member: &Member,
    keys: &Keys,
    seams: &Seams,
    tasks: &Tasks,
) -> turmoil::Result<Arc<Api>> {
    let (certificate, key) = (Path::new("/pki/api.crt"), Path::new("/pki/api.key"));
    // The faults of the host's disk are meant for the store.
    let disk = FaultDisk::new(0);
    disk.create_dir_all(Path::new("/pki"))?;
    disk.write_atomic(certificate, keys.certificate.as_bytes())?;
    disk.write_atomic(key, keys.key.as_bytes())?;
    let tls = Tls::load(certificate, key, &disk)?;
    let address = format!("{}:{API_PORT}", turmoil::lookup(host_name(at)));
    let mut parts = testing::parts(&host_name(at), &address, &keys.token_key);
    parts.backends = Backends::load(KubeletFiles::default(), Vec::new(), seams)?;
    let api = Api::start(Arc::new(member.clone()), parts, seams, tasks);
    api.member.get_or_init(|| Arc::new(member.clone()));
    server::serve(seams.net.listen(&address).await?, tls, api.clone())?;
    Ok(api)
}

struct Candidate {
    api: Arc<Api>,
    member: Member,
    exited: election::Dead,
    replaceable: election::Replaceable,
    tasks: Tasks,
}

impl Candidate {
    fn access(&self, component: &'static str) -> Access {
        let api = self.api.clone();
        Access::new(component, move |identity| {
            let own = || (format!("system:{component}"), Vec::new());
            let (name, groups) = identity.user().unwrap_or_else(own);
            let user = User {
                name,
                groups,
                ..User::default()
            };
            transport(InProcess::new(api.clone(), user))
        })
    }

    /// Runs `lead` whenever this master holds the component's Lease.
    fn compete<F>(
        &self,
        component: &'static str,
        lead: impl FnMut(Leadership) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let client = self.access(component).client(&Identity::Component, None);
        let config = election::Config::new(component, self.member.name());
        let elector = Elector::new(
            config,
            &client,
            Some(self.member.silent_watch()),
            self.member.seams(),
            &self.tasks,
        )
        .with_exited(Some(self.exited.clone()))
        .replacing(Some(self.replaceable.clone()));
        let (api, tasks) = (self.api.clone(), self.tasks.clone());
        self.tasks.spawn_critical(component, async move {
            while !apiserver::health::has_started(&api) && !tasks.token().is_cancelled() {
                sleep(Duration::from_millis(100)).await;
            }
            let evidence = tasks.declare(seams::Duty::new("election", "lead").optional());
            elector.run(&tasks, &evidence, lead).await;
        });
    }
}

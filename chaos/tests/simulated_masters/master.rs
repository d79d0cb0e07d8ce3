//! A master as a host of the simulation: store, API server, controllers and scheduler, composed as in `trireme server`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apiserver::in_process::InProcess;
use apiserver::instance::Api;
use apiserver::outbound::backend::{Backends, KubeletFiles};
use apiserver::tls::Tls;
use apiserver::user::User;
use apiserver::{server, testing};
use client::transport::transport;
use client::{Access, Elector, Identity, Leadership, election};
use controllers::manager::{CONTROLLERS, Manager};
use controllers::{Settings, controller};
use deploy::config::StoreConfig;
use raft_store::engine::{MemoryEngine, OpenEngine};
use raft_store::member::config::{Config, Start};
use raft_store::member::{Member, Options};
use scheduler::metrics::Metrics;
use scheduler::run::Scheduler;
use seams::{Seams, Tasks};
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) const MASTERS: usize = 3;
const API_PORT: u16 = 6443;
const PEER_PORT: u16 = 2380;
pub(crate) const CONTROLLER_MANAGER: &str = "kube-controller-manager";
pub(crate) const SCHEDULER: &str = "kube-scheduler";
/// If this variable is set, the store takes longer than the liveness bound to elect a leader.
pub(crate) const SLOW_ELECTIONS: &str = "SIM_SLOW_ELECTIONS";

/// The keys that all masters share, in PEM. They are random; Ed25519 gives every TLS handshake the same length.
pub(crate) struct Keys {
    pub(crate) certificate: String,
    key: String,
    token_key: String,
}

impl Keys {
    pub(crate) fn generate() -> Keys {
        let names: Vec<String> = (0..MASTERS).map(name).collect();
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

pub(crate) fn name(at: usize) -> String {
    format!("master-{}", at + 1)
}

pub(crate) fn api_url(at: usize) -> String {
    format!("https://{}:{API_PORT}", name(at))
}

/// Starts a master, which runs until its host crashes.
pub(crate) async fn start(at: usize, keys: &Keys, seams: &Seams) -> turmoil::Result<Member> {
    let member = store(at, seams).await?;
    let tasks = seams.tasks();
    let api = api_server(at, &member, keys, seams, &tasks).await?;
    let candidate = Candidate {
        api,
        member: member.clone(),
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
    Ok(member)
}

async fn store(at: usize, seams: &Seams) -> turmoil::Result<Member> {
    let peer_urls = |at| vec![format!("http://{}:{PEER_PORT}", name(at))];
    let start = Start::New {
        members: (0..MASTERS).map(|at| (name(at), peer_urls(at))).collect(),
        token: "simulation".to_owned(),
    };
    let mut config = Config::new(name(at), "/data", start);
    config.listen_peer = vec![format!("0.0.0.0:{PEER_PORT}")];
    config.advertise_peer = peer_urls(at);
    let shipped = StoreConfig::default();
    config.timings.heartbeat = shipped.heartbeat_interval.0;
    config.timings.election_min = shipped.election_timeout_min();
    config.timings.election_max = shipped.least_election_timeout().0;
    if std::env::var_os(SLOW_ELECTIONS).is_some() {
        config.timings.election_min = Duration::from_secs(6);
        config.timings.election_max = Duration::from_secs(8);
    }
    // The simulated disk is in memory.
    config.limits.log_segment_bytes = 256 << 10;
    config.limits.reserve_bytes = 0;
    let disk = seams.disk.clone();
    let engine: OpenEngine =
        Arc::new(move |dir| Ok(Arc::new(MemoryEngine::open(disk.clone(), dir)?)));
    let mut options = Options::default();
    options.engine = Some(engine);
    options.adaptive_election_timeout = true;
    Ok(Member::start_with_options(config, options, seams.clone()).await?)
}

async fn api_server(
    at: usize,
    member: &Member,
    keys: &Keys,
    seams: &Seams,
    tasks: &Tasks,
) -> turmoil::Result<Arc<Api>> {
    let (certificate, key) = (Path::new("/pki/api.crt"), Path::new("/pki/api.key"));
    seams.disk.create_dir_all(Path::new("/pki"))?;
    (seams.disk).write_atomic(certificate, keys.certificate.as_bytes())?;
    seams.disk.write_atomic(key, keys.key.as_bytes())?;
    let tls = Tls::load(certificate, key, &*seams.disk)?;
    let address = format!("{}:{API_PORT}", turmoil::lookup(name(at)));
    let mut parts = testing::parts(&name(at), &address, &keys.token_key);
    parts.backends = Backends::load(KubeletFiles::default(), Vec::new(), seams)?;
    let api = Api::start(Arc::new(member.clone()), parts, seams, tasks);
    server::serve(seams.net.listen(&address).await?, tls, api.clone())?;
    Ok(api)
}

struct Candidate {
    api: Arc<Api>,
    member: Member,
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

    /// The masters whose Leases this one asks for. All are in one region.
    fn impaired_peers(&self) -> election::Replaceable {
        let (sender, receiver) = watch::channel(Default::default());
        let member = self.member.clone();
        self.tasks.spawn("impaired peers", async move {
            while !sender.is_closed() {
                let mut names = member.impaired_peers();
                names.retain(|_| !member.is_impaired());
                sender.send_if_modified(|known| std::mem::replace(known, names.clone()) != names);
                sleep(Duration::from_secs(2)).await;
            }
        });
        receiver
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
        .replacing(Some(self.impaired_peers()));
        let (api, tasks) = (self.api.clone(), self.tasks.clone());
        self.tasks.core(component, async move {
            while !api.is_bootstrapped.load(Ordering::Acquire) {
                sleep(Duration::from_millis(100)).await;
            }
            elector.run(&tasks, lead).await;
        });
    }
}

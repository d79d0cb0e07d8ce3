//! What the processes of a local cluster start from: certificates and configuration files.

use std::path::Path;
use std::time::SystemTime;

use deploy::config::values::InitialMember;
use deploy::config::{
    self, AgentConfig, ApiConfig, ControllersConfig, NodeConfig, ServerConfig, Sources,
    StoreConfig, differing,
};
use deploy::files;
use deploy::pki::front_proxy;
use deploy::pki::{API_NAMES, Authority, LEAF_LIFE, Pair, PkiError, Request, Usage};
use hosts::Containerd;

use super::{DEFINITION, Layout, Subnets, Unit};
use crate::{LocalError, kubeconfig};

/// Upstream's 10 % and 15 % of the disk would evict everything on a nearly full laptop.
const EVICTION_HARD: [&str; 3] = [
    "memory.available<100Mi",
    "nodefs.available<200Mi",
    "imagefs.available<200Mi",
];

impl Layout {
    /// Makes everything that the members start from: certificates, configurations, `etcdctl.env`. At last the
    /// directory says what its cluster is, so that options which were refused are forgotten.
    ///
    /// # Errors
    /// If a file cannot be written, or the settings cannot be used.
    pub fn prepare(&self) -> Result<(), LocalError> {
        self.configure_provider()?;
        for unit in self.masters().map(Unit::Master) {
            let dir = self.unit_dir(unit);
            files::private_dir(&dir).map_err(LocalError::io("create", &dir))?;
        }
        if !self.definition.insecure {
            self.certify()?;
        }
        if !self.definition.store_only {
            self.certify_api()?;
        }
        for master in self.masters() {
            self.configure(master)?;
        }
        for node in self.nodes() {
            self.prepare_node(node)?;
        }
        if !self.definition.store_only {
            let path = self.kubeconfig();
            let text = kubeconfig::text(self)?;
            files::replace(&path, text.as_bytes(), files::SECRET)
                .map_err(LocalError::io("write", &path))?;
        }
        let definition = deploy::yaml::encode(&self.definition)
            .map_err(|error| LocalError::Options(error.to_string()))?;
        for (path, text) in [
            (self.env_file(), self.etcdctl_env()),
            (self.dir.join(DEFINITION), definition),
        ] {
            files::replace(&path, text.as_bytes(), files::PUBLIC)
                .map_err(LocalError::io("write", &path))?;
        }
        Ok(())
    }

    /// Creates the directory, the certificate and the configuration of a node.
    pub(crate) fn prepare_node(&self, node: Unit) -> Result<(), LocalError> {
        let (dir, pki) = (self.unit_dir(node), self.pki());
        files::private_dir(&dir).map_err(LocalError::io("create", &dir))?;
        if !self.impersonates(node) {
            let authority = Authority::open_or_create(&pki, "api-ca", "kubernetes")?;
            let user = format!("system:node:{}", self.node_name(node));
            maintain(
                &authority,
                &pki,
                &node.to_string(),
                &Request::client(&user, "system:nodes"),
            )?;
        }
        self.configure_node(node)
    }

    /// An authority of the API's own, so that its users have no way into the store.
    fn certify_api(&self) -> Result<(), LocalError> {
        let pki = self.pki();
        let authority = Authority::open_or_create(&pki, "api-ca", "kubernetes")?;
        for master in self.masters() {
            let name = format!("{}-api", Layout::name(master));
            let mut request = member_request(&Layout::name(master), Usage::Server);
            request.common_name = "kube-apiserver".into();
            request.organizations.clear();
            request.names.extend(API_NAMES.map(String::from));
            let advertised = self.balanced().filter(|url| !url.is_loopback());
            request.names.extend(advertised.map(|url| url.host.clone()));
            let service = self.definition.subnets.map(|s| s.api_service().to_string());
            let service = service.filter(|address| !request.names.contains(address));
            request.names.extend(service);
            maintain(&authority, &pki, &name, &request)?;
        }
        let admin = Request::client("kubernetes-admin", "system:masters");
        maintain(&authority, &pki, "api-admin", &admin)?;
        let to_kubelets = Request::kubelet_client();
        maintain(&authority, &pki, "kubelet-client", &to_kubelets)?;
        let proxies =
            Authority::open_or_create(&pki, front_proxy::AUTHORITY, front_proxy::AUTHORITY)?;
        maintain(&proxies, &pki, front_proxy::CLIENT, &front_proxy::request())?;
        deploy::pki::ensure_key(&pki.join("service-accounts.key"))?;
        Ok(())
    }

    /// Two authorities, so that a client's certificate does not open the door of the peers.
    fn certify(&self) -> Result<(), LocalError> {
        let pki = self.pki();
        let clients = Authority::open_or_create(&pki, "ca", "trireme-ca")?;
        let peers = Authority::open_or_create(&pki, "peer-ca", "trireme-peer-ca")?;
        for master in self.masters() {
            let name = Layout::name(master);
            let server = member_request(&name, Usage::Server);
            maintain(&clients, &pki, &name, &server)?;
            let peer = member_request(&name, Usage::Peer);
            maintain(&peers, &pki, &format!("{name}-peer"), &peer)?;
        }
        let admin = Request::client("admin", "trireme:admins");
        maintain(&clients, &pki, "admin", &admin)?;
        Ok(())
    }

    fn configure(&self, master: u16) -> Result<(), LocalError> {
        let text = self
            .settings(master)
            .map_err(|e| LocalError::Options(e.to_string()))?;
        let unit = Unit::Master(master);
        match self.definition.store_only {
            true => self.write_config::<StoreConfig>(unit, &text),
            false => self.write_config::<ServerConfig>(unit, &text),
        }
    }

    /// Writes the settings of a process. What it would refuse is refused here, where somebody is looking.
    fn write_config<S: config::Settings>(&self, unit: Unit, text: &str) -> Result<(), LocalError> {
        let path = self.config_file(unit);
        files::replace(&path, text.as_bytes(), files::PUBLIC)
            .map_err(LocalError::io("write", &path))?;
        let sources = Sources {
            file: Some(path),
            ..Sources::default()
        };
        let loaded = config::load::<S>(&sources).map(drop);
        loaded.map_err(|source| LocalError::Config { unit, source })
    }

    /// The settings of a master that differ from the defaults.
    fn settings(&self, master: u16) -> Result<String, serde_json::Error> {
        let store = self.store_config(master);
        let mut settings = differing(&store, &StoreConfig::default())?;
        if let Some(api) = self.api_config(master) {
            settings.extend(differing(&api, &ApiConfig::default())?);
            let controllers = self.controllers_config();
            settings.extend(differing(&controllers, &ControllersConfig::default())?);
        }
        if let Some(Subnets { pods, services, .. }) = self.definition.subnets {
            for (key, range) in [
                ("cluster-cidr", pods),
                ("service-cluster-ip-range", services),
            ] {
                settings.insert(key.into(), range.to_string().into());
            }
        }
        if let Some(path) = self.provider_file() {
            settings.insert(
                "machine-provider-config".into(),
                path.display().to_string().into(),
            );
        }
        if let Some(dir) = &self.manifests {
            settings.insert("manifests-dir".into(), dir.display().to_string().into());
        }
        for (key, value) in &self.definition.settings {
            settings.insert(key.as_str().into(), value.as_str().into());
        }
        written(&settings, "--set")
    }

    fn configure_node(&self, node: Unit) -> Result<(), LocalError> {
        let wrong = |error: serde_json::Error| LocalError::Options(error.to_string());
        let Unit::Node(number) = node else {
            return Ok(());
        };
        let mut config = match self.subnets().filter(|_| self.real_node(node).is_some()) {
            Some(subnets) => self.real_node_config(number, subnets),
            None => self.hollow_node_config(number),
        };
        let kubeconfig = self.unit_dir(node).join("kubeconfig");
        let pair = match self.impersonates(node) {
            true => self.api_admin(),
            false => Pair::at(&self.pki(), &node.to_string()),
        };
        let text = kubeconfig::of_node(self, config.process.servers.first(), &pair)?;
        files::replace(&kubeconfig, text.as_bytes(), files::SECRET)
            .map_err(LocalError::io("write", &kubeconfig))?;
        config.region = self.region(node).unwrap_or_default().into();
        config.process.name = Some(node.to_string());
        config.process.kubeconfig = Some(kubeconfig);
        config.process.otlp_endpoint = self.definition.settings.get("otlp-endpoint").cloned();
        let mut settings = differing(&config, &NodeConfig::default()).map_err(wrong)?;
        for (key, value) in &self.definition.node_settings {
            settings.insert(key.as_str().into(), value.as_str().into());
        }
        if let Some(machine) = self.machine(node) {
            let own = [
                ("hostname-override", machine.name),
                ("region", machine.region),
                ("zone", machine.zone),
                ("node-labels", machine.labels),
                ("register-with-taints", machine.taints),
            ];
            for (key, value) in own.into_iter().filter(|(_, value)| !value.is_empty()) {
                settings.insert(key.into(), value.into());
            }
        }
        let text = written(&settings, "--node-set").map_err(wrong)?;
        self.write_config::<NodeConfig>(node, &text)
    }

    /// Whether a process runs many hollow nodes with the administrator's certificate.
    pub(super) fn impersonates(&self, node: Unit) -> bool {
        self.nodes_share_process() && self.real_node(node).is_none() && self.machine(node).is_none()
    }

    fn hollow_node_config(&self, number: u16) -> NodeConfig {
        let mut config = NodeConfig::default();
        // Each process knows all masters, and goes on with the others when one dies.
        config.process.servers = self.masters().filter_map(|n| self.api_url(n)).collect();
        if self.machine(Unit::Node(number)).is_some() {
            // The number determines the node's address.
            config.first_node = self.definition.hollow.saturating_add(number.into());
            // It shares this machine's interfaces.
            config.announce_as = Some(String::new());
            return config;
        }
        config.impersonate = self.nodes_share_process();
        config.first_node = u32::from(number);
        config.hollow = match self.nodes_share_process() {
            true => self.definition.hollow,
            false => 1,
        };
        config
    }

    fn real_node_config(&self, number: u16, subnets: Subnets) -> NodeConfig {
        let mut config = NodeConfig::default();
        config.process.servers.extend(self.bridge_url());
        config.hostname_override = Some(Unit::Node(number).to_string());
        config.agent = AgentConfig {
            container_runtime_endpoint: Some(format!("unix://{}", Containerd::SOCKET)),
            node_ip: vec![subnets.node(number).into()],
            cgroup_root: self.cgroup_root(number),
            eviction_hard: EVICTION_HARD.map(String::from).into(),
            // Imported images cannot be pulled again.
            image_gc_high_threshold: 100,
            ..AgentConfig::default()
        };
        config
    }

    /// The API's authority signs certificates that are asked for, and is the one that pods know.
    fn controllers_config(&self) -> ControllersConfig {
        ControllersConfig {
            root_ca_file: Some(self.api_authority()),
            cluster_signing_cert_file: Some(self.api_authority()),
            cluster_signing_key_file: Some(self.pki().join("api-ca.key")),
            ..ControllersConfig::default()
        }
    }

    fn api_config(&self, master: u16) -> Option<ApiConfig> {
        let name = Layout::name(master);
        let pki = self.pki();
        Some(ApiConfig {
            listen_api_url: self.api_url(master)?,
            tls_cert_file: Some(pki.join(format!("{name}-api.crt"))),
            tls_private_key_file: Some(pki.join(format!("{name}-api.key"))),
            api_client_ca_file: Some(self.api_authority()),
            service_account_key_file: Some(pki.join("service-accounts.key")),
            kubelet_client_certificate: Some(pki.join("kubelet-client.crt")),
            kubelet_client_key: Some(pki.join("kubelet-client.key")),
            advertise_api_urls: self.advertised().into_iter().collect(),
            ..front_proxy::settings(ApiConfig::default(), &pki)
        })
    }

    fn store_config(&self, master: u16) -> StoreConfig {
        let name = Layout::name(master);
        let founder = |n| InitialMember {
            name: Layout::name(n),
            url: self.peer_url(n),
        };
        let pki = self.pki();
        let secure = !self.definition.insecure;
        let file = |name: String| secure.then(|| pki.join(name));
        StoreConfig {
            data_dir: self.unit_dir(Unit::Master(master)).join("data"),
            // Not in the master's directory, which may be deleted as a whole.
            member_file: Some(self.dir.join(StoreConfig::member_file_name(&name))),
            listen_client_urls: vec![self.client_url(master)],
            listen_peer_urls: vec![self.peer_url(master)],
            initial_cluster: self.masters().map(founder).collect(),
            initial_cluster_token: format!("dev-{}", self.definition.port_base),
            cert_file: file(format!("{name}.crt")),
            key_file: file(format!("{name}.key")),
            trusted_ca_file: file("ca.crt".into()),
            peer_cert_file: file(format!("{name}-peer.crt")),
            peer_key_file: file(format!("{name}-peer.key")),
            peer_trusted_ca_file: file("peer-ca.crt".into()),
            insecure: !secure,
            region: self.region(Unit::Master(master)).unwrap_or_default().into(),
            name,
            ..StoreConfig::default()
        }
    }

    /// The contents of `etcdctl.env`.
    ///
    /// Without TLS the names are there with empty values, so that sourcing the file also clears
    /// what another cluster's file has set; and endpoints have no scheme, which etcdctl 3.4 would
    /// send along as part of the host's name (our servers put up with that, few others do).
    fn etcdctl_env(&self) -> String {
        let endpoint = |n| match self.client_url(n) {
            url if url.secure => url.to_string(),
            url => url.authority(),
        };
        let endpoints: Vec<String> = self.masters().map(endpoint).collect();
        let file = |path: &Path| quoted(&path.display().to_string());
        let (authority, cert, key) = match self.admin() {
            Some(admin) => (
                file(&self.client_authority()),
                file(&admin.cert),
                file(&admin.key),
            ),
            None => Default::default(),
        };
        format!(
            "ETCDCTL_ENDPOINTS={}\nETCDCTL_CACERT={authority}\nETCDCTL_CERT={cert}\nETCDCTL_KEY={key}\n",
            endpoints.join(",")
        )
    }
}

/// A configuration file, with the flag that changes it.
fn written(settings: &deploy::yaml::Mapping, flag: &str) -> Result<String, serde_json::Error> {
    let text = deploy::yaml::encode(settings)?;
    let header = "# Written by `trireme dev` at every start. Lasting changes: trireme dev";
    Ok(format!("{header} {flag} KEY=VALUE\n{text}"))
}

/// Makes a certificate unless it is there, and renews it if it is due.
fn maintain(
    authority: &Authority,
    pki: &Path,
    name: &str,
    request: &Request,
) -> Result<(), PkiError> {
    let pair = authority.ensure(pki, name, request)?;
    authority.renew(&pair, request, SystemTime::now())?;
    Ok(())
}

fn member_request(name: &str, usage: Usage) -> Request {
    Request {
        common_name: name.into(),
        organizations: vec!["trireme:members".into()],
        names: vec![
            "localhost".into(),
            "127.0.0.1".into(),
            "::1".into(),
            name.into(),
        ],
        usage,
        life: LEAF_LIFE,
    }
}

/// A value as shells read it; plain where that is enough, since not only shells read the file.
pub(super) fn quoted(text: &str) -> String {
    if text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/._-+:,@%=".contains(c))
    {
        text.to_string()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

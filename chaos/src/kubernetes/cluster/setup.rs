//! The operator's commands: `init`, `join`, and the replacement of a member, as the manual describes them.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, bail};
use api::minor::Minor;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::remote::Config;
use futures::future::try_join_all;
use harness::Guard;
use serde_json::json;

use super::command::{self, isolated};
use super::host::API_PORT;
use super::{Cluster, Host, Need, Role, retry};
use crate::cluster::{CLIENT_PORT, PEER_PORT};
use crate::kubernetes::servers::Servers;

impl Cluster {
    /// The master that founds the cluster.
    pub(in crate::kubernetes) fn founder(&self) -> &Host {
        &self.hosts[0]
    }

    pub(super) async fn install(&self) -> Result<()> {
        let founder = self.founder();
        let mut init = vec!["init".to_owned()];
        // A witness gets the settings of the store with its invitation.
        if self.plan.witness {
            init.extend(flags("--set=", &self.plan.settings, founder));
        }
        self.set_up_member(founder, init).await?;
        self.refresh_credentials()?;
        self.wait_member(founder).await?;
        if self.plan.emulates_old_release {
            // Joining masters would inherit its flag.
            self.switch_release(founder, &self.plan.binary).await?;
        }
        self.join_members().await?;
        if self.plan.old_release().is_some() {
            let masters = self.masters().into_iter().skip(self.plan.old_masters);
            try_join_all(masters.map(|master| self.switch_release(master, &self.plan.binary)))
                .await?;
        }
        // A node learns of later masters only at its next poll, which is a minute away.
        self.join_nodes().await
    }

    /// Runs `init`, `join` or `backup restore` with the flags of this machine, and enables its service.
    pub(in crate::kubernetes) async fn set_up_member(
        &self,
        host: &Host,
        mut command: Vec<String>,
    ) -> Result<()> {
        command.extend([
            format!("--name={}", host.name),
            format!("--address={}", host.address),
            format!("--dir={}", host.etc().display()),
            format!("--data-dir={}", host.data().display()),
            format!("--api-port={API_PORT}"),
            format!("--client-port={CLIENT_PORT}"),
            format!("--peer-port={PEER_PORT}"),
        ]);
        if self.plan.needs.contains(&Need::Tun) && self.plan.old_release().is_none() {
            command.push(format!("--region={}", host.region()));
        }
        host.trireme(&command).await?;
        if !self.site.network.can_be_cut() {
            let path = host.etc().join(service(host).1);
            let own = format!("//{}:", host.address);
            fs::write(
                &path,
                fs::read_to_string(&path)?.replace("//0.0.0.0:", &own),
            )?;
        }
        let mut arguments = self.arguments(host);
        if self.plan.emulates_old_release && command[0] == "init" {
            arguments.push(format!("--emulated-version={}", Minor::OLDEST));
        }
        host.configure(arguments);
        Ok(())
    }

    /// Joins all members other than the founder.
    pub(in crate::kubernetes) async fn join_members(&self) -> Result<()> {
        let invitation = self.invitation(&["--master"]).await?;
        let members = &self.members()[1..];
        let joins = members.iter().map(|host| {
            let mut command = invitation.clone();
            command.extend((host.role == Role::Witness).then(|| "--witness".into()));
            self.set_up_member(host, command)
        });
        try_join_all(joins).await?;
        try_join_all(members.iter().map(|host| self.wait_member(host)))
            .await
            .map(drop)
    }

    async fn join_nodes(&self) -> Result<()> {
        let (invitation, nodes) = (self.invitation(&[]).await?, self.node_hosts());
        try_join_all(nodes.iter().map(|node| self.join_node(node, &invitation)))
            .await
            .map(drop)
    }

    async fn join_node(&self, node: &Host, invitation: &[String]) -> Result<()> {
        let mut command = invitation.to_vec();
        command.extend([
            format!("--name={}", node.name),
            format!("--dir={}", node.etc().display()),
            format!("--region={}", node.region()),
        ]);
        let runtime = self
            .runtimes
            .iter()
            .find(|one| one.node().name == node.name);
        command.push(match runtime {
            Some(_) => format!("--address={}", node.address),
            None => "--hollow".into(),
        });
        node.trireme(&command).await?;
        let mut arguments = self.arguments(node);
        arguments.push(format!("--servers={}", self.servers().join(",")));
        arguments.extend(runtime.into_iter().flat_map(|one| one.agent_flags()));
        node.configure(arguments);
        Ok(())
    }

    /// The arguments of the `join` command that `token create` prints on the founder.
    async fn invitation(&self, flags: &[&str]) -> Result<Vec<String>> {
        let dir = format!("--dir={}", self.founder().etc().display());
        let command = [&["token", "create", &dir], flags].concat();
        let printed = retry("a join token", || self.founder().trireme(&command)).await?;
        harness::join_arguments(&printed).context("`trireme token create` printed no command")
    }

    /// The arguments of a host's service.
    fn arguments(&self, host: &Host) -> Vec<String> {
        let (subcommand, file) = service(host);
        let config = format!("--config={}", host.etc().join(file).display());
        let settings = match host.role {
            Role::Master => &self.plan.settings[..],
            Role::Witness => &[],
            Role::RealNode | Role::HollowNode => &self.plan.node_settings,
        };
        let mut arguments = vec![subcommand.to_owned(), config];
        arguments.extend(flags("--", settings, host));
        arguments
    }

    /// Restarts a master gracefully with another binary, and waits until it is ready.
    pub(in crate::kubernetes) async fn switch_release(
        &self,
        master: &Host,
        binary: &Path,
    ) -> Result<()> {
        let down = master.stop().await?;
        master.install(binary);
        master.configure(self.arguments(master));
        drop(down);
        self.wait_member(master).await
    }

    /// Removes a member that is down from the store, through any other master.
    pub(in crate::kubernetes) async fn remove_member(&self, host: &Host) -> Result<()> {
        retry(&format!("the removal of {}", host.name), || async {
            let mut errors = Vec::new();
            for via in self.masters() {
                if via.index != host.index {
                    match self.remove_member_via(via, host).await {
                        Ok(()) => return Ok(()),
                        Err(error) => errors.push(format!("{error:#}")),
                    }
                }
            }
            bail!("{}", errors.join("; "))
        })
        .await
    }

    async fn remove_member_via(&self, via: &Host, host: &Host) -> Result<()> {
        if self.membership(via, host).await?.is_some() {
            let mut command = vec!["member".to_owned(), "remove".into(), host.name.clone()];
            command.extend(via.store_flags());
            via.trireme(&command).await?;
        }
        Ok(())
    }

    /// Empties the data directory of a former member that is `down`, starts it with `--join` and waits until it votes.
    pub(in crate::kubernetes) async fn rejoin(&self, host: &Host, down: Guard) -> Result<()> {
        host.wipe().await?;
        let peers = self.members().into_iter();
        let peers = peers.filter(|peer| peer.index != host.index);
        let peers: Vec<_> = peers.map(|peer| peer.url(PEER_PORT)).collect();
        let mut arguments = self.arguments(host);
        arguments.push(format!("--join={}", peers.join(",")));
        host.configure(arguments);
        drop(down);
        self.wait_member(host).await?;
        host.configure(self.arguments(host));
        Ok(())
    }

    /// Runs `status -o json` of the binary under test on a master, or else beside the clients with only the kubeconfig.
    pub(in crate::kubernetes) async fn status(&self, master: Option<&Host>) -> Result<Output> {
        let (command, flag) = match master {
            Some(master) => (
                master.command(&self.plan.binary),
                format!("--dir={}", master.etc().display()),
            ),
            None => (
                isolated(Command::new(&self.plan.binary)),
                format!("--kubeconfig={}", self.kubeconfig().display()),
            ),
        };
        command::run(command, &["status", "-o", "json", &flag]).await
    }

    /// Writes the kubeconfig from the founder's current certificates, and reconnects the clients with them.
    pub(in crate::kubernetes) fn refresh_credentials(&self) -> Result<()> {
        let pki = self.founder().etc().join("pki");
        let data = |name: &str| fs::read(pki.join(name)).map(|bytes| STANDARD.encode(bytes));
        let authority = data("api-ca.crt")?;
        let (mut clusters, mut contexts) = (Vec::new(), Vec::new());
        for master in self.masters() {
            let name = &master.name;
            let cluster =
                json!({"server": master.api_url(), "certificate-authority-data": authority});
            clusters.push(json!({"name": name, "cluster": cluster}));
            contexts.push(json!({"name": name, "context": {"cluster": name, "user": "admin"}}));
        }
        let admin = json!({
            "client-certificate-data": data("api-admin.crt")?,
            "client-key-data": x509::key::kubeconfig_data(&fs::read(pki.join("api-admin.key"))?),
        });
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": self.founder().name,
            "clusters": clusters, "contexts": contexts, "users": [{"name": "admin", "user": admin}],
        });
        // Only the owner can read a temporary file.
        let mut file = tempfile::NamedTempFile::new_in(self.scratch(""))?;
        serde_json::to_writer(&mut file, &kubeconfig)?;
        file.persist(self.kubeconfig())?;
        self.reconnect()
    }

    fn reconnect(&self) -> Result<()> {
        let (path, mut configs) = (self.kubeconfig(), Vec::new());
        for master in self.masters() {
            configs.push(Config::kubeconfig(
                &path,
                Some(&master.name),
                &*self.seams.disk,
            )?);
        }
        if let Some(api) = self.api.get() {
            let mut configs = configs.iter().enumerate();
            return configs.try_for_each(|(server, config)| api.reconfigure(server, config));
        }
        let api = Servers::new(&configs, &self.seams, &self.tasks)?;
        self.api.get_or_init(|| api);
        Ok(())
    }
}

impl Host {
    /// The flags with which a command reaches this master's store.
    pub(in crate::kubernetes) fn store_flags(&self) -> [String; 4] {
        let file = |name: &str| self.etc().join("pki").join(name).display().to_string();
        [
            format!("--endpoints={}", self.url(CLIENT_PORT)),
            format!("--cacert={}", file("ca.crt")),
            format!("--cert={}", file("admin.crt")),
            format!("--key={}", file("admin.key")),
        ]
    }

    /// Deletes everything on the disk of a member that is down.
    pub(in crate::kubernetes) async fn wipe(&self) -> Result<()> {
        let _disk = self.disk_lock.lock().await;
        for entry in fs::read_dir(self.disk())? {
            let path = entry?.path();
            match fs::remove_dir_all(&path) {
                Err(error) if error.kind() == ErrorKind::NotADirectory => fs::remove_file(path)?,
                removed => removed?,
            }
        }
        // A power loss must not bring the files back.
        Ok(nix::unistd::syncfs(fs::File::open(self.disk())?)?)
    }

    /// Deletes the settings, keys and data of a member that is down. It stays down until it is set up again.
    pub(in crate::kubernetes) async fn reset(&self) -> Result<()> {
        self.service().configure(None);
        fs::remove_dir_all(self.etc())?;
        self.wipe().await
    }
}

/// The subcommand and the settings file of a host's service.
fn service(host: &Host) -> (&'static str, &'static str) {
    match host.role {
        Role::Master => ("server", "server.yaml"),
        Role::Witness => ("store", "store.yaml"),
        Role::RealNode | Role::HollowNode => ("node", "node.yaml"),
    }
}

fn flags(prefix: &str, settings: &[(String, String)], host: &Host) -> Vec<String> {
    let flag = |(key, value): &(String, String)| {
        format!("{prefix}{key}={}", value.replace("{name}", &host.name))
    };
    settings.iter().map(flag).collect()
}

//! The join secrets of a new cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use deploy::join::objects::purpose;
use deploy::join::secret::{JoinSecret, SEED_FILE, Seed};
use deploy::master::{Master, Shared};

use crate::cli::InitArguments;
use crate::commands::discovery::{self, Discovery};
use crate::commands::receipt::Receipt;

/// No machine can join if one of these settings has its value. `AlwaysAllow` turns anonymous access off.
const OBSTACLES: [(&str, &str); 3] = [
    ("anonymous-auth", "false"),
    ("authorization-mode", "AlwaysAllow"),
    ("enable-bootstrap-token-auth", "false"),
];

/// The secrets that `init` was given.
pub(super) struct Secrets {
    all: Option<JoinSecret>,
    nodes: Option<JoinSecret>,
}

impl Secrets {
    pub(super) fn read(arguments: &InitArguments) -> Result<Secrets> {
        let all = discovery::secret(&arguments.secret)?;
        let nodes = arguments.node_secret_file.as_deref();
        let nodes = nodes.map(discovery::read_secret).transpose()?;
        if let (Some(all), Some(nodes)) = (&all, &nodes) {
            ensure!(
                all.token() != nodes.token(),
                "--node-secret-file holds the masters' secret: give the nodes another one"
            );
        }
        Ok(Secrets { all, nodes })
    }

    pub(super) fn receipt(&self) -> Result<Receipt> {
        Receipt::of_command(self.all.as_ref(), self.nodes.as_ref())
    }

    /// Adds the file from which the master registers them at its first start.
    pub(super) fn add_to(&self, shared: &mut Shared, master: &Master) -> Result<()> {
        let secrets = Vec::from_iter(
            self.each()
                .map(|(secret, for_masters)| secret.registration(for_masters)),
        );
        if secrets.is_empty() {
            return Ok(());
        }
        for (setting, obstacle) in OBSTACLES {
            let given = master.settings.iter().rfind(|(key, _)| key == setting);
            ensure!(
                given.is_none_or(|(_, value)| !value.contains(obstacle)),
                "no machine can join with {setting}={obstacle}: set it after they have joined"
            );
        }
        let server = master.api_url().to_string();
        let seed = serde_json::to_vec(&Seed { server, secrets })?;
        shared.files.insert(SEED_FILE.into(), seed);
        Ok(())
    }

    /// Fails unless the master's running cluster has registered them.
    pub(super) async fn ensure_registered(&self, master: &Master) -> Result<()> {
        for (secret, _) in self.each() {
            let (server, token) = (master.api_url().to_string(), secret.token().clone());
            let found = Discovery::new(server, token, &[], Some(Duration::ZERO))
                .find()
                .await;
            found.with_context(|| {
                format!(
                    "a master already exists in {}, and was set up without this join secret",
                    master.dir.display()
                )
            })?;
        }
        Ok(())
    }

    /// A line for each secret.
    pub(super) fn notices(&self) -> impl Iterator<Item = String> {
        self.each().map(|(secret, for_masters)| {
            let (purpose, id) = (purpose(for_masters), &secret.token().id);
            format!("The {purpose} is valid until you run `trireme token delete {id}`.")
        })
    }

    /// Each secret, and whether it admits masters.
    fn each(&self) -> impl Iterator<Item = (&JoinSecret, bool)> {
        let all = self.all.iter().map(|secret| (secret, true));
        all.chain(self.nodes.iter().map(|secret| (secret, false)))
    }
}

//! What is measured: masters of Trireme, or upstream's server.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use deploy::pki::{self, Authority};
use nix::sys::signal::Signal;

use crate::api::upstream::Upstream;
use crate::api::{load, objects};
use crate::http::{Request, wait_for};
use crate::masters::{self, Cluster, Target};

/// Whose API is measured.
pub(crate) enum Subject {
    /// Three masters.
    Trireme(Cluster),
    /// One kube-apiserver over three members of etcd.
    Upstream(Upstream),
}

impl Subject {
    /// Three masters that do nothing but serve.
    pub(crate) fn trireme(program: &Path) -> Result<Self> {
        let cluster = Cluster::start(&masters::Options {
            // Both would work on ten thousand pods meanwhile, which have no nodes to go to.
            settings: &["enable-controllers=false", "enable-scheduler=false"],
            ..masters::Options::new(program)
        })?;
        Ok(Self::Trireme(cluster))
    }

    /// A server of upstream's that is ready.
    pub(crate) async fn upstream(program: &Path, etcd: &Path) -> Result<Self> {
        let upstream = Upstream::start(program, etcd)?;
        wait_for(&upstream.target()?, "/readyz").await?;
        Ok(Self::Upstream(upstream))
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Trireme(_) => "trireme",
            Self::Upstream(_) => "stock",
        }
    }

    /// All servers of the API.
    pub(crate) fn targets(&self) -> Result<Vec<Target>> {
        match self {
            Self::Trireme(cluster) => cluster.targets(),
            Self::Upstream(upstream) => Ok(vec![upstream.target()?]),
        }
    }

    /// The same for a user who may do everything by a role, and waits for seats as all users do.
    pub(crate) async fn targets_of_user(&self) -> Result<Vec<Target>> {
        const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
        const BINDING: &str = r#"{"metadata":{"name":"load"},"roleRef":{"kind":"ClusterRole","name":"cluster-admin"},"subjects":[{"kind":"Group","name":"load"}]}"#;
        let mut targets = self.targets()?;
        load::each(&targets, 1, 1, &|_, _| {
            Request::post(BINDINGS, BINDING.into())
        })
        .await?;
        let pki = match self {
            Self::Trireme(cluster) => cluster.pki(),
            Self::Upstream(upstream) => upstream.pki().to_path_buf(),
        };
        let authority = Authority::open_or_create(&pki, "api-ca", "kubernetes")?;
        authority.ensure(&pki, "load", &pki::Request::client("load", "load"))?;
        for target in &mut targets {
            target.tls = masters::client(&pki, "load")?;
            wait_for(target, BINDINGS).await?;
        }
        Ok(targets)
    }

    /// Processor time of all processes so far.
    pub(crate) fn cpu(&self) -> Duration {
        match self {
            Self::Trireme(cluster) => cluster.cpu(),
            Self::Upstream(upstream) => upstream.cpu(),
        }
    }

    /// Resident memory of a master, about, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        match self {
            Self::Trireme(cluster) => {
                let each = cluster.memory();
                let sum: u64 = each.iter().map(|memory| memory.resident).sum();
                sum / (each.len().max(1) as u64)
            }
            Self::Upstream(upstream) => upstream.memory(),
        }
    }

    /// Kills a server and starts it again, once the others have a leader; yields the time until it is ready.
    pub(crate) async fn restart_one(&mut self, targets: &[Target]) -> Result<Duration> {
        let started = match self {
            Self::Trireme(cluster) => {
                cluster.dev.signal(1, Signal::SIGKILL)?;
                cluster.dev.wait_down(1)?;
                others_write(&targets[1..2]).await?;
                let started = Instant::now();
                cluster.start_master(1)?;
                started
            }
            Self::Upstream(upstream) => {
                let started = Instant::now();
                upstream.restart()?;
                started
            }
        };
        wait_for(&targets[0], "/readyz").await?;
        Ok(started.elapsed())
    }
}

/// Waits until a server of the others acknowledges a write.
async fn others_write(target: &[Target]) -> Result<()> {
    for at in 0..100 {
        let write = |_, _| {
            let path = "/api/v1/namespaces/default/configmaps";
            Request::post(path, objects::config_map(&format!("others-{at}")))
        };
        if load::each(target, 1, 1, &write).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    anyhow::bail!("the others do not write")
}

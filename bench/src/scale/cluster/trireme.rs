//! Trireme's servers, with the settings that `init` and `join` write.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::Service;

use super::{Cluster, POD_RANGE, Role, store_port};
use crate::scale::api::url;
use crate::scale::process::{self, address};

pub(super) async fn start(
    cluster: &Cluster,
    program: &Path,
    number: u8,
    role: Role,
) -> Result<Service> {
    let mut command = Command::new(program);
    if let Role::ApiServer(master) = role {
        command.args([
            "apiserver",
            &format!("--name=server-{number}"),
            &format!("--listen-api-url={}", url(number)),
            &format!("--etcd-servers=https://{}:2379", address(master)),
            "--etcd-cafile=1/pki/ca.crt",
            "--etcd-certfile=1/pki/admin.crt",
            "--etcd-keyfile=1/pki/admin.key",
            "--tls-cert-file=1/pki/api.crt",
            "--tls-private-key-file=1/pki/api.key",
            "--api-client-ca-file=1/pki/api-ca.crt",
            "--service-account-key-file=1/pki/service-accounts.key",
            "--encryption-provider-config=1/pki/encryption.yaml",
        ]);
    } else {
        configure(cluster, program, number, role).await?;
        command
            .args(["server", "--config"])
            .arg(cluster.dir().join(format!("{number}/server.yaml")));
    }
    if role != Role::Master {
        command.arg(format!("--advertise-api-urls={}", url(1)));
    }
    process::spawn(&command, cluster.dir().join(format!("{number}.log")))
}

async fn configure(cluster: &Cluster, program: &Path, number: u8, role: Role) -> Result<()> {
    let (dir, ip) = (cluster.dir(), address(number));
    let mut settings = vec![
        format!("listen-api-url={}", url(number)),
        format!("listen-client-urls=https://{ip}:2379"),
        format!("listen-peer-urls=https://{ip}:2380"),
        format!(
            "listen-metrics-urls=http://127.0.0.1:{}",
            store_port(number)
        ),
    ];
    let mut command = Command::new(program);
    if number == 1 {
        command.arg("init");
        settings.extend([
            format!("cluster-cidr={POD_RANGE}"),
            "backup-target=none".into(),
        ]);
        settings.extend_from_slice(&cluster.settings);
    } else {
        let mut token = Command::new(program);
        token
            .args(["token", "create", "--master", "--dir"])
            .arg(dir.join("1"));
        let printed = output(token).await?;
        command.args(harness::join_arguments(&printed).context("no join command was printed")?);
    }
    if role == Role::ReadReplica {
        command.arg("--read-replica");
    }
    command.args(["--name", &format!("server-{number}"), "--address", &ip]);
    command.arg("--dir").arg(dir.join(number.to_string()));
    command
        .arg("--data-dir")
        .arg(dir.join(format!("{number}-data/store")));
    command.args(settings.iter().map(|setting| format!("--set={setting}")));
    output(command).await.map(drop)
}

async fn output(command: Command) -> Result<String> {
    let output = tokio::process::Command::from(command)
        .kill_on_drop(true)
        .output()
        .await
        .context("cannot run trireme")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8(output.stdout)?)
}

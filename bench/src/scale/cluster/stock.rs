//! Stock masters in kubeadm's stacked layout, with the components' client rate limits lifted.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use deploy::pki::{Authority, Request, Usage, ensure_key};
use harness::Service;
use serde_json::json;

use super::{Cluster, POD_RANGE, Role, STORE_PORTS, store_port};
use crate::scale::api::{SERVER_NAME, url};
use crate::scale::process::{self, address};

pub(super) fn start(
    cluster: &Cluster,
    bin: &Path,
    etcd: &Path,
    number: u8,
    role: Role,
) -> Result<Vec<Service>> {
    let (dir, pki) = (cluster.dir(), cluster.pki());
    let authority = Authority::open_or_create(&pki, "api-ca", "kubernetes")?;
    let serving = Request {
        names: vec![SERVER_NAME.into()],
        usage: Usage::Server,
        ..Request::client("kube-apiserver", "servers")
    };
    authority.ensure(&pki, "api", &serving)?;
    ensure_key(&pki.join("sa.key"))?;
    let spawn = |name: &str, command: &Command| {
        process::spawn(command, dir.join(format!("{number}-{name}.log")))
    };
    if let Role::ApiServer(master) = role {
        let mut server = api_server(bin, number, master);
        return Ok(vec![spawn(
            "apiserver",
            server.arg("--endpoint-reconciler-type=none"),
        )?]);
    }
    let kubeconfig = |name: &str, group: &str| {
        let pair = authority.ensure(
            &pki,
            name,
            &Request::client(&format!("system:{name}"), group),
        )?;
        let server = json!({"server": url(number), "tls-server-name": SERVER_NAME, "certificate-authority": authority.certificate()});
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": name,
            "clusters": [{"name": name, "cluster": server}],
            "users": [{"name": name, "user": {"client-certificate": pair.cert, "client-key": pair.key}}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        });
        let path = dir.join(format!("{number}/{name}.kubeconfig"));
        std::fs::create_dir_all(dir.join(number.to_string()))?;
        std::fs::write(&path, config.to_string())?;
        anyhow::Ok(path)
    };
    kubeconfig("admin", "system:masters")?;
    let component = |name: &str, flags: &[&str]| {
        let mut command = Command::new(bin.join(name));
        command
            .arg("--kubeconfig")
            .arg(kubeconfig(name, "components")?);
        command.args([
            "--secure-port=0",
            "--kube-api-qps=5000",
            "--kube-api-burst=5000",
        ]);
        spawn(name, command.args(flags))
    };
    let controller_flags = [
        "--use-service-account-credentials",
        "--root-ca-file=1/pki/api-ca.crt",
        "--service-account-private-key-file=1/pki/sa.key",
        "--flex-volume-plugin-dir=flex",
        "--allocate-node-cidrs",
        "--cluster-cidr",
        POD_RANGE,
    ];
    Ok(vec![
        spawn(
            "etcd",
            &crate::etcd::member(etcd, dir, STORE_PORTS, u16::from(number - 1)),
        )?,
        spawn("apiserver", &api_server(bin, number, number))?,
        component("kube-controller-manager", &controller_flags)?,
        component("kube-scheduler", &[])?,
    ])
}

fn api_server(bin: &Path, number: u8, member: u8) -> Command {
    let mut command = Command::new(bin.join("kube-apiserver"));
    command.arg(format!(
        "--etcd-servers=http://127.0.0.1:{}",
        store_port(member)
    ));
    command.args([
        "--bind-address",
        &address(number),
        "--advertise-address",
        &address(number),
    ]);
    command.args([
        "--client-ca-file=1/pki/api-ca.crt",
        "--tls-cert-file=1/pki/api.crt",
        "--tls-private-key-file=1/pki/api.key",
        "--service-account-key-file=1/pki/sa.key",
        "--service-account-signing-key-file=1/pki/sa.key",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-cluster-ip-range=10.96.0.0/12",
        "--authorization-mode=Node,RBAC",
        "--enable-admission-plugins=NodeRestriction",
        "--goaway-chance=0.001",
    ]);
    command
}

//! The managed `/etc/hosts` of a pod.

use std::net::IpAddr;

use client::View;
use k8s_openapi::api::core::v1::{Container, Pod};
use node_base::context::Context;
use node_base::files::{self, POD_DIR_MODE};
use node_base::spec::PodExt;

use super::{IdentityError, Names, single_line};
use crate::runtime::cri;

const ETC_HOSTS: &str = "/etc/hosts";
const HOST_NETWORK_HEADER: &str = "# Kubernetes-managed hosts file (host network).\n";
const POD_NETWORK_HEADER: &str = "\
# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

/// Writes the pod's hosts file and returns its mount. `None` if the container mounts its own, or
/// if the pod has no address.
pub(crate) async fn hosts_mount(
    ctx: &Context,
    pod: &Pod,
    container: &Container,
    pod_ips: &[IpAddr],
) -> Result<Option<cri::Mount>, IdentityError> {
    let mut mounts = container.volume_mounts.iter().flatten();
    let has_own = mounts.any(|mount| mount.mount_path == ETC_HOSTS);
    if has_own || (pod_ips.is_empty() && !pod.is_host_network()) {
        return Ok(None);
    }
    let mut content = if pod.is_host_network() {
        let node_hosts = ctx.tasks.blocking(|| std::fs::read(ETC_HOSTS)).await;
        let node_hosts = node_hosts.map_err(IdentityError::file(ETC_HOSTS))?;
        [HOST_NETWORK_HEADER.as_bytes(), &node_hosts].concat()
    } else {
        pod_entries(&Names::of(pod, &ctx.config.cluster_domain)?, pod_ips).into_bytes()
    };
    content.extend(alias_entries(pod)?.bytes());

    let directory = ctx.config.pod_dir(pod.uid());
    let path = ctx.config.hosts_file(pod.uid());
    let mount = cri::Mount {
        container_path: ETC_HOSTS.into(),
        host_path: path.to_string_lossy().into(),
        selinux_relabel: true,
        ..Default::default()
    };
    let write = move || {
        files::create_dirs(&directory, POD_DIR_MODE)
            .and_then(|()| files::write(&path, &content, 0o644))
            .map_err(IdentityError::file(&path))
    };
    ctx.tasks.blocking(write).await?;
    Ok(Some(mount))
}

fn pod_entries(names: &Names, pod_ips: &[IpAddr]) -> String {
    let mut text = POD_NETWORK_HEADER.to_string();
    for ip in pod_ips {
        text += &match &names.qualified {
            Some(fqdn) => format!("{ip}\t{fqdn}\t{}\n", names.short),
            None => format!("{ip}\t{}\n", names.short),
        };
    }
    text
}

fn alias_entries(pod: &Pod) -> Result<String, IdentityError> {
    let mut text = String::new();
    for alias in pod.pod_spec().host_aliases.iter().flatten() {
        if text.is_empty() {
            text += "\n# Entries added by HostAliases.\n";
        }
        text += single_line("hostAliases", &alias.ip)?;
        for name in alias.hostnames.iter().flatten() {
            text.extend(["\t", single_line("hostAliases", name)?]);
        }
        text.push('\n');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::volumes::tests::{object, offline, pod};

    #[tokio::test]
    async fn the_file_lists_the_pod_and_its_aliases() {
        let directory = tempfile::tempdir().unwrap();
        let (ctx, ips) = (offline(directory.path()), ["10.1.0.2".parse().unwrap()]);
        let content = async |spec, container: Container| {
            let mount = hosts_mount(&ctx, &pod(spec), &container, &ips).await?;
            Ok::<_, IdentityError>(mount.map(|one| std::fs::read_to_string(one.host_path).unwrap()))
        };
        let aliases = |name| json!([{ "ip": "10.9.9.9", "hostnames": ["a", name] }]);
        let spec = json!({ "subdomain": "s", "hostAliases": aliases("b") });
        let text = content(spec, Container::default()).await.unwrap().unwrap();
        let own = "10.1.0.2\tapp.s.web.svc.cluster.local\tapp\n";
        let added = "\n# Entries added by HostAliases.\n10.9.9.9\ta\tb\n";
        assert_eq!(text, format!("{POD_NETWORK_HEADER}{own}{added}"));

        let text = content(json!({ "hostNetwork": true }), Container::default()).await;
        let node = std::fs::read_to_string(ETC_HOSTS).unwrap();
        assert_eq!(
            text.unwrap().unwrap(),
            format!("{HOST_NETWORK_HEADER}{node}")
        );

        let own = json!({ "name": "c", "volumeMounts": [{ "name": "v", "mountPath": ETC_HOSTS }] });
        assert_eq!(content(json!({}), object(own)).await.unwrap(), None);
        let spec = json!({ "hostAliases": aliases("b\n10.0.0.1 c") });
        assert!(content(spec, Container::default()).await.is_err());
    }
}

//! Pod specs and the CRI messages that they become.

use client::from_value;
use serde_json::{Value, json};

use super::*;
use crate::runtime::cri::NamespaceMode;
use crate::runtime::cri::security_profile::ProfileType;

/// A pod with these fields in its spec and in its only container.
fn pod(mut spec: Value, mut container: Value) -> Pod {
    container["name"] = json!("app");
    container["image"] = json!("nginx");
    spec["containers"] = json!([container]);
    let metadata = json!({
        "name": "web", "namespace": "shop", "uid": "u1",
        "labels": { "tier": "front", "io.kubernetes.pod.uid": "forged" },
        "annotations": { "note": "text" },
    });
    from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
}

fn sandbox(pod: &Pod) -> Result<cri::PodSandboxConfig, ConfigError> {
    let inputs = SandboxInputs {
        config: &Config::new("node"),
        attempt: 1,
        hostname: "web".into(),
        dns: cri::DnsConfig::default(),
        cgroup_parent: "/kubepods/podu1".into(),
        extra_groups: &[9],
        overhead: None,
        resources: None,
        id_mappings: None,
    };
    sandbox_config(pod, inputs)
}

fn container(
    pod: &Pod,
    image: &cri::Image,
    adjust: impl FnOnce(&mut ContainerInputs<'_>),
) -> Result<cri::ContainerConfig, ConfigError> {
    let mut inputs = ContainerInputs {
        config: &Config::new("node"),
        attempt: 2,
        image,
        env: &[("KEY".into(), "value".into())],
        mounts: Vec::new(),
        devices: Vec::new(),
        resources: cri::LinuxContainerResources::default(),
        extra_groups: &[9],
        target_id: None,
        id_mappings: None,
    };
    adjust(&mut inputs);
    container_config(pod, &pod.pod_spec().containers[0], inputs)
}

fn context_of(config: cri::ContainerConfig) -> cri::LinuxContainerSecurityContext {
    config.linux.unwrap().security_context.unwrap()
}

fn context(pod: &Pod) -> cri::LinuxContainerSecurityContext {
    context_of(container(pod, &cri::Image::default(), |_| ()).unwrap())
}

#[test]
fn a_plain_container_is_isolated() {
    let context = context(&pod(json!({}), json!({})));
    let namespaces = context.namespace_options.unwrap();
    assert_eq!(namespaces.pid(), NamespaceMode::Container);
    assert_eq!(
        [namespaces.network(), namespaces.ipc()],
        [NamespaceMode::Pod; 2]
    );
    assert!(context.masked_paths.contains(&"/proc/kcore".into()));
    assert!(context.readonly_paths.contains(&"/proc/sys".into()));
    assert!(!context.privileged);
    assert_eq!(
        context.seccomp.unwrap().profile_type(),
        ProfileType::Unconfined
    );
}

#[test]
fn tools_find_their_labels_and_paths() {
    let pod = pod(
        json!({ "terminationGracePeriodSeconds": 30 }),
        json!({ "terminationMessagePath": "/dev/termination-log", "ports": [{ "containerPort": 80 }] }),
    );
    let sandbox = sandbox(&pod).unwrap();
    assert_eq!(sandbox.labels[labels::POD_UID], "u1");
    assert_eq!(
        (&*sandbox.labels["tier"], &*sandbox.annotations["note"]),
        ("front", "text")
    );
    assert_eq!(sandbox.log_directory, "/var/log/pods/shop_web_u1");

    let config = container(&pod, &cri::Image::default(), |_| ()).unwrap();
    assert_eq!(config.labels[labels::CONTAINER_NAME], "app");
    assert_eq!(config.log_path, "app/2.log");
    assert_eq!(config.envs[0].value, b"value");
    assert_eq!(
        config.mounts[0].host_path,
        "/var/lib/kubelet/pods/u1/containers/app/2"
    );
    for (key, value) in [
        (IMAGE_ANNOTATION, "nginx"),
        ("io.kubernetes.container.restartCount", "2"),
        ("io.kubernetes.container.ports", r#"[{"containerPort":80}]"#),
        ("io.kubernetes.pod.terminationGracePeriod", "30"),
    ] {
        assert_eq!(config.annotations[key], value);
    }
}

#[test]
fn the_sandbox_has_sysctls_host_ports_and_privileges() {
    let port = |number| json!({ "containerPort": number, "hostPort": number, "protocol": "UDP" });
    let spec = json!({
        "securityContext": {
            "runAsGroup": 5,
            "sysctls": [{ "name": "net/ipv4/conf/eth0.1/rp_filter", "value": "1" }],
        },
        "initContainers": [
            { "name": "init", "ports": [port(1)], "securityContext": { "privileged": true } },
            { "name": "sidecar", "ports": [port(2)], "restartPolicy": "Always" },
        ],
    });
    let config = sandbox(&pod(spec, json!({ "ports": [port(3), port(3)] }))).unwrap();
    let ports: Vec<_> = config
        .port_mappings
        .iter()
        .map(|one| (one.host_port, one.protocol()))
        .collect();
    assert_eq!(ports, [(2, cri::Protocol::Udp), (3, cri::Protocol::Udp)]);
    let linux = config.linux.unwrap();
    assert_eq!(linux.sysctls["net.ipv4.conf.eth0/1.rp_filter"], "1");
    let context = linux.security_context.unwrap();
    assert!(context.privileged);
    assert_eq!(context.run_as_group, None);
}

#[test]
fn host_namespaces_and_targets_are_passed_on() {
    let pid_mode = |spec, target: Option<&str>| {
        let aim = |inputs: &mut ContainerInputs<'_>| inputs.target_id = target.map(String::from);
        let config = container(&pod(spec, json!({})), &cri::Image::default(), aim).unwrap();
        context_of(config).namespace_options.unwrap().pid()
    };
    assert_eq!(pid_mode(json!({}), Some("id")), NamespaceMode::Target);
    assert_eq!(
        pid_mode(json!({ "hostPID": true }), Some("id")),
        NamespaceMode::Node
    );
    assert_eq!(
        pid_mode(json!({ "shareProcessNamespace": true }), None),
        NamespaceMode::Pod
    );

    let pod = pod(json!({ "hostNetwork": true, "hostIPC": true }), json!({}));
    assert_eq!(sandbox(&pod).unwrap().hostname, "");
    let namespaces = context(&pod).namespace_options.unwrap();
    assert_eq!(
        [namespaces.network(), namespaces.ipc()],
        [NamespaceMode::Node; 2]
    );
}

#[test]
fn the_container_overrides_the_pod() {
    let shared = json!({ "securityContext": {
        "runAsUser": 1, "runAsGroup": 2, "fsGroup": 3, "supplementalGroups": [4],
        "seLinuxOptions": { "level": "s0" },
        "seccompProfile": { "type": "RuntimeDefault" },
        "appArmorProfile": { "type": "RuntimeDefault" },
    } });
    let own = json!({ "securityContext": {
        "runAsUser": 7, "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
        "procMount": "Unmasked", "capabilities": { "drop": ["ALL"] },
        "seccompProfile": { "type": "Localhost", "localhostProfile": "a/b.json" },
    } });
    let mut pod = pod(shared, own);
    assert_eq!(context(&pod).apparmor_profile, "runtime/default");
    pod.metadata.annotations =
        Some([(format!("{APPARMOR_ANNOTATION}app"), "localhost/x".into())].into());

    let context = context(&pod);
    let ids = [context.run_as_user, context.run_as_group].map(|id| id.unwrap().value);
    assert_eq!(ids, [7, 2]);
    assert_eq!(context.supplemental_groups, [3, 4, 9]);
    assert!(context.no_new_privs && context.readonly_rootfs);
    assert!(context.masked_paths.is_empty() && context.readonly_paths.is_empty());
    assert_eq!(context.capabilities.unwrap().drop_capabilities, ["ALL"]);
    assert_eq!(context.selinux_options.unwrap().level, "s0");
    assert_eq!(
        context.seccomp.unwrap().localhost_ref,
        "/var/lib/kubelet/seccomp/a/b.json"
    );
    assert_eq!(context.apparmor.unwrap().localhost_ref, "x");
}

#[test]
fn seccomp_default_applies_only_where_no_profile_is_named() {
    static CONFIG: std::sync::LazyLock<Config> = std::sync::LazyLock::new(|| Config {
        seccomp_default: true,
        ..Config::new("node")
    });
    let unconfined = json!({ "securityContext": { "seccompProfile": { "type": "Unconfined" } } });
    for (pod, expected) in [
        (pod(json!({}), json!({})), ProfileType::RuntimeDefault),
        (pod(unconfined.clone(), json!({})), ProfileType::Unconfined),
        (pod(json!({}), unconfined), ProfileType::Unconfined),
    ] {
        let config = container(&pod, &cri::Image::default(), |inputs| {
            inputs.config = &CONFIG
        });
        let seccomp = context_of(config.unwrap()).seccomp.unwrap();
        assert_eq!(seccomp.profile_type(), expected);
    }
}

#[test]
fn an_unknown_profile_is_an_error_not_unconfined() {
    for kind in ["Localhost", "Typo"] {
        let own = json!({ "securityContext": { "seccompProfile": { "type": kind } } });
        assert!(container(&pod(json!({}), own), &cri::Image::default(), |_| ()).is_err());
    }
}

#[test]
fn run_as_non_root_needs_a_numeric_user_other_than_root() {
    let check = |user: Option<i64>, uid: Option<i64>, username: &str| {
        let spec = json!({ "securityContext": { "runAsNonRoot": true, "runAsUser": user } });
        let image = cri::Image {
            uid: uid.map(|value| cri::Int64Value { value }),
            username: username.into(),
            ..Default::default()
        };
        let config = container(&pod(spec, json!({})), &image, |_| ());
        config.err().map(|error| error.to_string())
    };
    assert_eq!(check(Some(1), Some(0), ""), None);
    assert_eq!(check(None, Some(1), ""), None);
    assert_eq!(
        check(None, None, "").unwrap(),
        "container has runAsNonRoot and image will run as root (pod: \"web_shop(u1)\", container: app)"
    );
    assert!(
        check(Some(0), Some(1), "")
            .unwrap()
            .contains("breaks non-root policy")
    );
    assert!(
        check(None, None, "www")
            .unwrap()
            .contains("non-numeric user (www)")
    );
    assert!(
        check(None, Some(1 << 32), "")
            .unwrap()
            .contains("invalid user id")
    );
}

#[test]
fn a_user_namespace_needs_a_range_and_maps_the_mounts() {
    let pod = pod(
        json!({ "hostUsers": false }),
        json!({ "terminationMessagePath": "/log" }),
    );
    assert_eq!(sandbox(&pod), Err(ConfigError::MissingIdRange));

    let range: IdRange = from_value(json!(131072)).unwrap();
    let config = container(&pod, &cri::Image::default(), |inputs| {
        inputs.id_mappings = Some(range)
    })
    .unwrap();
    assert_eq!(config.mounts[0].gid_mappings[0].host_id, 131072);
    let users = context_of(config)
        .namespace_options
        .unwrap()
        .userns_options
        .unwrap();
    assert_eq!(users.mode(), NamespaceMode::Pod);
    assert_eq!(
        (users.uids[0].container_id, users.uids[0].length),
        (0, 65536)
    );
}

//! Security contexts and namespaces. In CRI an empty field is the less isolated choice (a shared
//! PID namespace, an unmasked `/proc`), so each one is set explicitly.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use client::View;
use k8s_openapi::api::core::v1::{
    AppArmorProfile, Container, Pod, PodSecurityContext, SELinuxOptions, SeccompProfile,
    SecurityContext,
};
use node_base::config::Config;
use node_base::spec::PodExt;

use super::{ConfigError, ContainerInputs, IdRange, SandboxInputs};
use crate::runtime::cri::security_profile::ProfileType;
use crate::runtime::cri::{self, NamespaceMode};

/// The prefix of the deprecated annotations that name a container's AppArmor profile.
pub(in crate::pod) const APPARMOR_ANNOTATION: &str =
    "container.apparmor.security.beta.kubernetes.io/";

const READ_ONLY_PATHS: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

const FIXED_MASKED_PATHS: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

/// The fixed paths, and each CPU's thermal counters, which are a side channel.
static MASKED_PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let cpus = (0..).map(|cpu| format!("/sys/devices/system/cpu/cpu{cpu}"));
    let cpus = cpus.take_while(|cpu| Path::new(cpu).exists());
    let counters = cpus.map(|cpu| format!("{cpu}/thermal_throttle"));
    let counters = counters.filter(|path| Path::new(path).exists());
    FIXED_MASKED_PATHS
        .map(String::from)
        .into_iter()
        .chain(counters)
        .collect()
});

pub(super) fn of_sandbox(
    pod: &Pod,
    inputs: &SandboxInputs<'_>,
) -> Result<cri::LinuxSandboxSecurityContext, ConfigError> {
    let (spec, context) = (pod.pod_spec(), pod_context(pod));
    let containers = pod.init_containers().iter().chain(&spec.containers);
    let ephemeral = spec.ephemeral_containers.iter().flatten();
    let privileged = containers
        .map(|container| &container.security_context)
        .chain(ephemeral.map(|container| &container.security_context))
        .flatten()
        .any(|context| context.privileged == Some(true));
    Ok(cri::LinuxSandboxSecurityContext {
        namespace_options: Some(namespaces(pod, inputs.id_mappings)?),
        selinux_options: context.se_linux_options.as_ref().map(selinux),
        run_as_user: context.run_as_user.map(int64),
        // Runtimes reject a group without a user.
        run_as_group: context.run_as_user.and(context.run_as_group).map(int64),
        supplemental_groups: groups(&context, inputs.extra_groups),
        supplemental_groups_policy: groups_policy(&context)?.into(),
        privileged,
        // The pod's own profile may forbid calls that the sandbox's process needs.
        seccomp: Some(cri::SecurityProfile {
            profile_type: ProfileType::RuntimeDefault.into(),
            localhost_ref: String::new(),
        }),
        ..Default::default()
    })
}

pub(super) fn of_container(
    pod: &Pod,
    container: &Container,
    inputs: &ContainerInputs<'_>,
) -> Result<cri::LinuxContainerSecurityContext, ConfigError> {
    let (context, shared) = (effective_context(pod, container), pod_context(pod));
    let user = User::of(&context, inputs.image);
    if context.run_as_non_root == Some(true) {
        user.check_non_root()
            .map_err(|violation| ConfigError::RunAsNonRoot {
                violation,
                pod: format!("{}_{}({})", pod.name(), pod.namespace(), pod.uid()),
                container: container.name.clone(),
            })?;
    }
    let (run_as_user, run_as_username) = match user {
        User::Spec(uid) | User::Image(uid) => (Some(int64(uid)), String::new()),
        User::ImageName(name) => (None, name.into()),
    };
    let mut namespaces = namespaces(pod, inputs.id_mappings)?;
    if let (Some(target), NamespaceMode::Container) = (&inputs.target_id, namespaces.pid()) {
        namespaces.set_pid(NamespaceMode::Target);
        namespaces.target_id = target.clone();
    }
    let (masked_paths, readonly_paths) = match context.proc_mount.as_deref() {
        Some("Unmasked") => Default::default(),
        _ => (
            MASKED_PATHS.clone(),
            READ_ONLY_PATHS.map(String::from).into(),
        ),
    };
    let apparmor = context.app_armor_profile.as_ref();
    let apparmor =
        apparmor.map(|one| profile("appArmorProfile", &one.type_, &one.localhost_profile));
    let apparmor = apparmor.transpose()?;
    Ok(cri::LinuxContainerSecurityContext {
        capabilities: context.capabilities.map(|capabilities| cri::Capability {
            add_capabilities: capabilities.add.unwrap_or_default(),
            drop_capabilities: capabilities.drop.unwrap_or_default(),
            add_ambient_capabilities: Vec::new(),
        }),
        privileged: context.privileged == Some(true),
        namespace_options: Some(namespaces),
        selinux_options: context.se_linux_options.as_ref().map(selinux),
        run_as_user,
        run_as_group: context.run_as_group.map(int64),
        run_as_username,
        readonly_rootfs: context.read_only_root_filesystem == Some(true),
        supplemental_groups: groups(&shared, inputs.extra_groups),
        supplemental_groups_policy: groups_policy(&shared)?.into(),
        no_new_privs: context.allow_privilege_escalation == Some(false),
        masked_paths,
        readonly_paths,
        seccomp: Some(seccomp(context.seccomp_profile.as_ref(), inputs.config)?),
        apparmor_profile: apparmor
            .as_ref()
            .map(legacy_profile_name)
            .unwrap_or_default(),
        apparmor,
        seccomp_profile_path: String::new(),
    })
}

pub(super) fn sysctls(pod: &Pod) -> BTreeMap<String, String> {
    let sysctls = pod_context(pod).sysctls.into_iter().flatten();
    sysctls
        .map(|one| (normalize_sysctl(&one.name), one.value))
        .collect()
}

/// The dotted form of a sysctl's name. If the first separator is a slash, dots and slashes swap
/// roles, as in sysctl.d(5).
pub(in crate::pod) fn normalize_sysctl(name: &str) -> String {
    if name.chars().find(|c| matches!(c, '.' | '/')) != Some('/') {
        return name.into();
    }
    let parts: Vec<_> = name.split('/').map(|part| part.replace('.', "/")).collect();
    parts.join(".")
}

/// The user of a container's process, and where it is specified.
#[derive(Clone, Copy)]
enum User<'a> {
    Spec(i64),
    Image(i64),
    ImageName(&'a str),
}

impl<'a> User<'a> {
    fn of(context: &SecurityContext, image: &'a cri::Image) -> Self {
        match (context.run_as_user, image.uid, image.username.as_str()) {
            (Some(uid), ..) => Self::Spec(uid),
            (None, Some(uid), _) => Self::Image(uid.value),
            (None, None, "") => Self::Image(0),
            (None, None, name) => Self::ImageName(name),
        }
    }

    fn check_non_root(self) -> Result<(), String> {
        let problem = match self {
            Self::Spec(0) => return Err("container's runAsUser breaks non-root policy".into()),
            Self::Image(0) => "will run as root".into(),
            // A larger ID can wrap around to 0 in the runtime.
            Self::Image(uid) if !(1..=i32::MAX.into()).contains(&uid) => {
                format!("has an invalid user id ({uid})")
            }
            Self::ImageName(name) => {
                format!("has non-numeric user ({name}), cannot verify user is non-root")
            }
            Self::Spec(_) | Self::Image(_) => return Ok(()),
        };
        Err(format!("container has runAsNonRoot and image {problem}"))
    }
}

fn pod_context(pod: &Pod) -> PodSecurityContext {
    pod.pod_spec().security_context.clone().unwrap_or_default()
}

/// A container's context, with the pod's values where it has none.
fn effective_context(pod: &Pod, container: &Container) -> SecurityContext {
    let own = container.security_context.clone().unwrap_or_default();
    let shared = pod_context(pod);
    let annotated = annotated_apparmor(pod, &container.name);
    SecurityContext {
        run_as_user: own.run_as_user.or(shared.run_as_user),
        run_as_group: own.run_as_group.or(shared.run_as_group),
        run_as_non_root: own.run_as_non_root.or(shared.run_as_non_root),
        se_linux_options: own.se_linux_options.or(shared.se_linux_options),
        seccomp_profile: own.seccomp_profile.or(shared.seccomp_profile),
        app_armor_profile: own
            .app_armor_profile
            .or(annotated)
            .or(shared.app_armor_profile),
        ..own
    }
}

/// The API server copies these annotations to fields, but static pods do not pass through it.
fn annotated_apparmor(pod: &Pod, container: &str) -> Option<AppArmorProfile> {
    let annotations = pod.metadata.annotations.as_ref()?;
    let value = annotations.get(&format!("{APPARMOR_ANNOTATION}{container}"))?;
    let (kind, name) = match value.as_str() {
        "runtime/default" => ("RuntimeDefault", None),
        "unconfined" => ("Unconfined", None),
        other => ("Localhost", Some(other.strip_prefix("localhost/")?.into())),
    };
    Some(AppArmorProfile {
        type_: kind.into(),
        localhost_profile: name,
    })
}

fn namespaces(pod: &Pod, ids: Option<IdRange>) -> Result<cri::NamespaceOption, ConfigError> {
    let spec = pod.pod_spec();
    let node_or_pod = |is_host: Option<bool>| match is_host {
        Some(true) => NamespaceMode::Node,
        _ => NamespaceMode::Pod,
    };
    let pid = match (spec.host_pid, spec.share_process_namespace) {
        (Some(true), _) => NamespaceMode::Node,
        (_, Some(true)) => NamespaceMode::Pod,
        _ => NamespaceMode::Container,
    };
    let (mode, mappings) = match (spec.host_users, ids) {
        (Some(false), Some(range)) => (NamespaceMode::Pod, range.mappings()),
        (Some(false), None) => return Err(ConfigError::MissingIdRange),
        _ => (NamespaceMode::Node, Vec::new()),
    };
    Ok(cri::NamespaceOption {
        network: node_or_pod(spec.host_network).into(),
        pid: pid.into(),
        ipc: node_or_pod(spec.host_ipc).into(),
        target_id: String::new(),
        userns_options: Some(cri::UserNamespace {
            mode: mode.into(),
            uids: mappings.clone(),
            gids: mappings,
        }),
    })
}

fn groups(context: &PodSecurityContext, extra: &[i64]) -> Vec<i64> {
    let listed = context.supplemental_groups.iter().flatten();
    context
        .fs_group
        .iter()
        .chain(listed)
        .chain(extra)
        .copied()
        .collect()
}

fn groups_policy(
    context: &PodSecurityContext,
) -> Result<cri::SupplementalGroupsPolicy, ConfigError> {
    let name = context
        .supplemental_groups_policy
        .as_deref()
        .unwrap_or("Merge");
    cri::SupplementalGroupsPolicy::from_str_name(name)
        .ok_or_else(|| ConfigError::Unsupported("supplementalGroupsPolicy", name.into()))
}

fn seccomp(
    spec: Option<&SeccompProfile>,
    config: &Config,
) -> Result<cri::SecurityProfile, ConfigError> {
    let directory = config.root_dir.join("seccomp");
    let name = spec.and_then(|spec| spec.localhost_profile.as_ref());
    let name = name.filter(|name| !name.is_empty());
    let path = name.map(|name| format!("{}/{name}", directory.display()));
    let default = match config.seccomp_default {
        true => "RuntimeDefault",
        false => "Unconfined",
    };
    let kind = spec.map_or(default, |spec| &spec.type_);
    profile("seccompProfile", kind, &path)
}

fn profile(
    field: &'static str,
    kind: &str,
    localhost: &Option<String>,
) -> Result<cri::SecurityProfile, ConfigError> {
    let profile_type = ProfileType::from_str_name(kind);
    let profile_type = profile_type.ok_or_else(|| ConfigError::Unsupported(field, kind.into()))?;
    let localhost_ref = match (profile_type, localhost) {
        (ProfileType::Localhost, Some(name)) if !name.trim().is_empty() => name.clone(),
        (ProfileType::Localhost, _) => return Err(ConfigError::MissingProfile(field)),
        _ => String::new(),
    };
    Ok(cri::SecurityProfile {
        profile_type: profile_type.into(),
        localhost_ref,
    })
}

/// The notation that older runtimes read.
fn legacy_profile_name(profile: &cri::SecurityProfile) -> String {
    match profile.profile_type() {
        ProfileType::RuntimeDefault => "runtime/default".into(),
        ProfileType::Unconfined => "unconfined".into(),
        ProfileType::Localhost => format!("localhost/{}", profile.localhost_ref),
    }
}

fn selinux(options: &SELinuxOptions) -> cri::SeLinuxOption {
    cri::SeLinuxOption {
        user: options.user.clone().unwrap_or_default(),
        role: options.role.clone().unwrap_or_default(),
        r#type: options.type_.clone().unwrap_or_default(),
        level: options.level.clone().unwrap_or_default(),
    }
}

fn int64(value: i64) -> cri::Int64Value {
    cri::Int64Value { value }
}

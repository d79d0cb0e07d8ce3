//! The containers of a pod by role, and the restart policy of each.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, EphemeralContainer, Pod};

use crate::spec::{PodExt, is_sidecar};

/// The part that a container plays in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Init,
    Sidecar,
    Regular,
    Ephemeral,
}

/// A container's spec and role.
#[derive(Debug, Clone)]
pub(super) struct Member<'p> {
    pub(super) role: Role,
    pub(super) spec: Cow<'p, Container>,
}

/// The response to a container's exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnExit {
    Stay,
    Restart,
    RestartAll,
}

/// All containers: init containers and sidecars in order, then regular ones, then ephemeral ones.
pub(super) fn members(pod: &Pod) -> impl Iterator<Item = Member<'_>> {
    let member = |role, spec| Member { role, spec };
    let init = pod.init_containers().iter().map(move |spec| {
        let role = match is_sidecar(spec) {
            true => Role::Sidecar,
            false => Role::Init,
        };
        member(role, Cow::Borrowed(spec))
    });
    let regular = pod.pod_spec().containers.iter();
    let regular = regular.map(move |spec| member(Role::Regular, Cow::Borrowed(spec)));
    let ephemeral = pod.pod_spec().ephemeral_containers.iter().flatten();
    let ephemeral = ephemeral.map(move |spec| member(Role::Ephemeral, Cow::Owned(common(spec))));
    init.chain(regular).chain(ephemeral)
}

pub(super) fn member<'p>(pod: &'p Pod, name: &str) -> Option<Member<'p>> {
    members(pod).find(|member| member.name() == name)
}

/// The fields that an ephemeral container may set.
fn common(spec: &EphemeralContainer) -> Container {
    let spec = spec.clone();
    Container {
        name: spec.name,
        image: spec.image,
        image_pull_policy: spec.image_pull_policy,
        command: spec.command,
        args: spec.args,
        working_dir: spec.working_dir,
        env: spec.env,
        env_from: spec.env_from,
        volume_mounts: spec.volume_mounts,
        volume_devices: spec.volume_devices,
        security_context: spec.security_context,
        stdin: spec.stdin,
        stdin_once: spec.stdin_once,
        tty: spec.tty,
        termination_message_path: spec.termination_message_path,
        termination_message_policy: spec.termination_message_policy,
        ..Container::default()
    }
}

impl Member<'_> {
    pub(super) fn name(&self) -> &str {
        &self.spec.name
    }

    pub(super) fn image(&self) -> &str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    /// Whether it counts for the pod's readiness.
    pub(super) fn is_long_running(&self) -> bool {
        matches!(self.role, Role::Sidecar | Role::Regular)
    }

    /// The container's rules come first, then its own policy, then the pod's.
    pub(super) fn on_exit(&self, pod: &Pod, code: i32) -> OnExit {
        if self.role == Role::Ephemeral
            || (self.role == Role::Init && code == 0 && !self.restarts_all_on(0))
        {
            return OnExit::Stay;
        }
        if self.restarts_all_on(code) {
            return OnExit::RestartAll;
        }
        let restarts = match self.policy(pod) {
            _ if self.rule(code).is_some() => true,
            "Never" => false,
            "OnFailure" => code != 0,
            _ => true,
        };
        if restarts {
            OnExit::Restart
        } else {
            OnExit::Stay
        }
    }

    pub(super) fn policy<'a>(&'a self, pod: &'a Pod) -> &'a str {
        let own = self.spec.restart_policy.as_deref();
        own.or(pod.pod_spec().restart_policy.as_deref())
            .unwrap_or("Always")
    }

    pub(super) fn may_restart_all(&self) -> bool {
        self.rules().any(restarts_all)
    }

    fn restarts_all_on(&self, code: i32) -> bool {
        self.rule(code).is_some_and(restarts_all)
    }

    fn rules(&self) -> impl Iterator<Item = &ContainerRestartRule> {
        self.spec.restart_policy_rules.iter().flatten()
    }

    /// The first rule that matches an exit code.
    fn rule(&self, code: i32) -> Option<&ContainerRestartRule> {
        self.rules().find(|rule| {
            rule.exit_codes.as_ref().is_some_and(|codes| {
                let is_listed = codes.values.iter().flatten().any(|one| *one == code);
                is_listed == (codes.operator == "In")
            })
        })
    }
}

fn restarts_all(rule: &ContainerRestartRule) -> bool {
    rule.action == "RestartAllContainers"
}

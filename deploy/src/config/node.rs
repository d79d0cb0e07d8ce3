//! The settings of `trireme node`.

mod agent;

use std::fmt;
use std::str::FromStr;

use super::declare::settings;
use super::values::{Span, Url};
use super::{BaseOptions, Problem, ProcessConfig, Settings, placement};
pub use agent::{AgentConfig, runtime_socket};

/// A pair such as `disk=ssd`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Label {
    /// Before the sign.
    pub key: String,
    /// Behind it.
    pub value: String,
}

impl FromStr for Label {
    type Err = String;

    fn from_str(text: &str) -> Result<Label, String> {
        let wrong = || format!("`{text}` is not KEY=VALUE");
        let (key, value) = text.split_once('=').ok_or_else(wrong)?;
        if key.is_empty() {
            return Err(wrong());
        }
        let [key, value] = [key, value].map(str::to_string);
        Ok(Label { key, value })
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

settings! {
    /// The settings of a process that runs a real node or hollow nodes, or only announces load balancers.
    pub struct NodeConfig;

    section "Node" {
        /// The name of the single node that the kubeconfig authenticates. Without `container-runtime-endpoint` it is a
        /// hollow node.
        pub hostname_override: Option<String>, shown_default: "for a real node, the host name";
        /// The node for which load balancer addresses are
        /// [announced](../setup/machines.md#load-balancers-on-bare-metal) on this machine's networks; empty for none.
        pub announce_as: Option<String>, shown_default: "the node's name";
        /// Further servers that no Service, host port or pod range may
        /// [hide from this machine](../workloads/networking.md#protected-paths), such as the `etcd-servers` of an API
        /// server on it.
        pub protected_urls: Vec<Url>;
        /// Additional labels of the Node, as `KEY=VALUE`.
        pub node_labels: Vec<Label>;
        /// The label `topology.kubernetes.io/region`.
        pub region: String;
        /// The label `topology.kubernetes.io/zone`.
        pub zone: String;
        /// Taints at registration, as `KEY=VALUE:EFFECT`.
        pub register_with_taints: Vec<String>, value_name: "KEY=VALUE:EFFECT,...";
        /// The interval of status reports when nothing changes.
        pub node_status_report_frequency: Span = "5m", unit: Millis(5_000, "5m");
        /// The duration of the node's Lease.
        pub node_lease_duration: Span = "40s", unit: Millis(1_000, "40s");
        /// The kubelet's `tracing.endpoint`: a gRPC target for [traces](../operate/tracing.md), unless `otlp-endpoint`
        /// is set.
        pub tracing_endpoint: Option<String>, value_name: "HOST:PORT";
    },
    include {
        /// How it reaches the API and is looked at.
        pub process: ProcessConfig;
        /// The settings of a real node.
        pub agent: AgentConfig;
        /// Feature gates and verbosity.
        pub base: BaseOptions;
    },
    section "Hollow nodes" {
        /// The number of hollow nodes.
        pub hollow: u32 = 0;
        /// Nodes are named `PREFIX-NUMBER`.
        pub node_prefix: String = "node";
        /// The number of the first node.
        pub first_node: u32 = 1;
        /// Whether nodes are impersonated over shared connections, which the kubeconfig's user must be allowed to do.
        /// Otherwise the kubeconfig authenticates the only node.
        pub impersonate: bool = true;
        /// The capacity of each node: `RESOURCE=QUANTITY`.
        pub node_capacity: Vec<Label>, value_name: "RESOURCE=QUANTITY,...", unit: Quantities,
            shown_default: "`cpu=8,memory=32Gi,ephemeral-storage=100Gi,pods=110`";
        /// The range of node addresses.
        pub node_cidr: String = "198.18.0.0/15", value_name: "CIDR";
        /// The range of pod addresses. A Node without a `podCIDR` uses a /24 of it.
        pub pod_cidr: String = "10.128.0.0/9", value_name: "CIDR";
        /// A simulated failure: `crash`, `not-ready` or `slow=TIME`.
        pub failure: String = "none", value_name: "FAILURE";
    },
    section "Pods of hollow nodes" {
        /// The time containers take to start.
        pub pod_start_after: Span = 0, unit: Millis(1, "1s");
        /// The time they then take to become ready.
        pub pod_ready_after: Span = 0, unit: Millis(1, "1s");
        /// The time they take to stop.
        pub pod_stop_after: Option<String>, value_name: "TIME", unit: Millis(1, "1s"),
            shown_default: "their grace period";
        /// The run time of a Job's containers, unless their command implies one.
        pub job_run_time: Span = "1s", unit: Millis(100, "2s");
        /// A regular expression for images that cannot be pulled.
        pub unpullable_images: Option<String>, value_name: "REGEX", shown_default: "those of Kubernetes' tests";
        /// A regular expression for images whose containers exit like those of Jobs.
        pub short_lived_images: Option<String>, value_name: "REGEX";
        /// The number of concurrent writes of pods. Lease renewals never wait for them.
        pub writers: usize = 64;
    },
}

impl NodeConfig {
    /// Lines to log at start, about values that have no effect.
    pub fn notices(&self) -> Vec<String> {
        [self.base.notices(), self.agent.notices()].concat()
    }
}

impl Settings for NodeConfig {
    const PROGRAMS: &'static [&'static str] = &["kubelet", "kube-proxy"];

    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        self.base
            .set_log_level(&mut self.process.log_level, is_given);
    }

    fn resolve(&mut self) {
        let is_real = self.agent.container_runtime_endpoint.is_some();
        if is_real && self.hostname_override.is_none() {
            let host = nix::unistd::gethostname().unwrap_or_default();
            self.hostname_override = Some(host.to_string_lossy().to_lowercase());
        }
        if let Some(name) = &self.hostname_override {
            self.hollow = self.hollow.max(u32::from(!is_real));
            self.impersonate = false;
            self.announce_as.get_or_insert_with(|| name.clone());
        }
        self.announce_as.take_if(|name| name.is_empty());
        placement::add_node_labels(self);
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems = self.process.problems();
        problems.extend(self.agent.problems());
        problems.extend(self.base.node_problems());
        problems.extend(placement::node_problems(self));
        let mut wrong = |key, message: &str| {
            problems.push(Problem {
                key,
                message: message.into(),
            });
        };
        let is_real = self.agent.container_runtime_endpoint.is_some();
        if !is_real && self.hollow == 0 && self.announce_as.is_none() {
            wrong(
                "container-runtime-endpoint",
                "there is no node to run: set it to the runtime's socket, such as \
                 unix:///run/containerd/containerd.sock, or set hollow to a number of hollow nodes",
            );
        }
        if is_real && self.hollow > 0 {
            wrong(
                "hollow",
                "a process runs either a real node or hollow nodes: remove this or \
                 container-runtime-endpoint",
            );
        }
        if !self.impersonate && self.hollow > 1 {
            wrong(
                "impersonate",
                "without it a kubeconfig authenticates one node: use true, or one process per node",
            );
        }
        if let Some(span) = &self.pod_stop_after
            && let Err(message) = span.parse::<Span>()
        {
            wrong("pod-stop-after", &message);
        }
        if self.node_lease_duration < Span::from_millis(4_000) {
            wrong("node-lease-duration", "use 4s or more");
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Sources, load};
    use super::*;

    fn loaded(flags: &[(&str, &str)]) -> Result<NodeConfig, super::super::ConfigError> {
        load(&Sources::of_flags(flags))
    }

    #[test]
    fn settings_are_read_and_mistakes_are_reported() {
        let config = loaded(&[
            ("kubeconfig", "k"),
            ("hollow", "3"),
            ("node-labels", "a=b,c="),
        ])
        .unwrap();
        assert_eq!(config.node_labels[1].to_string(), "c=");
        let one = loaded(&[("kubeconfig", "k"), ("hostname-override", "n")]).unwrap();
        assert!(one.hollow == 1 && !one.impersonate && one.announce_as.as_deref() == Some("n"));
        let real = [("kubeconfig", "k"), ("container-runtime-endpoint", "/s")];
        let real = loaded(&real).unwrap();
        assert!(real.hollow == 0 && real.hostname_override.is_some());
        assert_eq!(real.announce_as, real.hostname_override);
        // Beside a stock kubelet.
        let beside = loaded(&[("kubeconfig", "k"), ("announce-as", "n")]).unwrap();
        assert_eq!(beside.hollow, 0);
        let error = loaded(&[
            ("hollow", "3"),
            ("impersonate", "false"),
            ("pod-stop-after", "x"),
        ]);
        let error = error.unwrap_err().to_string();
        for part in ["kubeconfig:", "impersonate:", "pod-stop-after:"] {
            assert!(error.contains(part), "{error}");
        }
        assert!(
            loaded(&[])
                .unwrap_err()
                .to_string()
                .contains("no node to run")
        );
        let error = loaded(&[("hollows", "3")]).unwrap_err().to_string();
        assert!(error.contains("did you mean `hollow`"), "{error}");
    }
}

//! The flags of `trireme init`, `trireme join`, `trireme token` and `trireme certs`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use deploy::config::values::{Span, Url};
use deploy::join::bundle::BundleKey;
use deploy::join::discovery::Pin;

use super::{Format, SetupArguments};

/// Where a machine keeps what it is, unless somebody says otherwise.
pub(crate) const MACHINE_DIR: &str = "/etc/trireme";

/// Where a machine keeps what it is.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Machine")]
pub(crate) struct MachineArguments {
    /// The name of this machine; unique in the cluster [default: its host name]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// The address or host name at which other machines reach this one
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) address: Option<String>,
    /// The region of this machine
    #[arg(long, value_name = "NAME", value_parser = super::region::label_value)]
    pub(crate) region: Option<String>,
    /// The zone of this machine
    #[arg(long, value_name = "NAME", value_parser = super::region::label_value)]
    pub(crate) zone: Option<String>,
    /// The directory of certificates and configuration
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
    /// The store's data directory
    #[arg(long, value_name = "DIR", default_value = "/var/lib/trireme/store")]
    pub(crate) data_dir: PathBuf,
    /// Additional names in the API's serving certificate, such as a load balancer's
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) names: Vec<String>,
    /// The API's stable URL, such as a load balancer's [default: this master]
    #[arg(long, value_name = "URL")]
    pub(crate) control_plane: Option<Url>,
    /// The port of the API
    #[arg(long, value_name = "PORT", default_value_t = 6443)]
    pub(crate) api_port: u16,
    /// The store's client port
    #[arg(long, value_name = "PORT", default_value_t = 2379)]
    pub(crate) client_port: u16,
    /// The store's peer port
    #[arg(long, value_name = "PORT", default_value_t = 2380)]
    pub(crate) peer_port: u16,
    /// A setting of the master, as `trireme server` names it, or of a machine that is only a node; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = super::key_value)]
    pub(crate) set: Vec<(String, String)>,
    /// Also merge the admin credentials into this kubeconfig
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
}

/// The join secret of `init` and `join`.
#[derive(Debug, Args)]
#[group(id = "join_secret")]
pub(crate) struct SecretArguments {
    /// A file with the join secret, chosen beforehand (`trireme token generate`). Machines that have it
    /// need no token and can start in any order
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// The join secret, unless there is --secret-file. Use the variable: all users can read a command line
    #[arg(
        long,
        env = "TRIREME_JOIN_SECRET",
        hide_env_values = true,
        value_name = "TEXT"
    )]
    pub(crate) secret: Option<String>,
}

/// The checks of addresses and ranges.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct NetworkChecks {
    /// Accept an address that no interface has, as behind one-to-one NAT, and overlapping ranges
    #[arg(long)]
    pub(crate) skip_network_checks: bool,
}

/// `trireme init`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme init --address 10.0.0.1
  trireme init --address 10.0.0.1 --vip 10.0.0.100 --node --start
  trireme init --address 10.0.0.1 --secret-file join.secret
  trireme init --address 10.0.0.1 --control-plane https://api.example.com:6443 --kubeconfig /root/.kube/config
  trireme init --address 10.0.0.1 --set service-cluster-ip-range=10.43.0.0/16 --config settings.yaml
  trireme init --address 10.0.0.1 --authorities /etc/kubernetes/pki")]
pub(crate) struct InitArguments {
    /// A YAML file with settings of `trireme server`; --set overrides it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Use the CAs and the service account key in this directory: at least ca.crt and ca.key, or the
    /// whole pki directory of kubeadm or Trireme. Missing ones are generated
    #[arg(long, value_name = "DIR")]
    pub(crate) authorities: Option<PathBuf>,
    /// An unused IP address in the masters' subnet, which one ready master holds for the API, so that
    /// no load balancer is needed. Across subnets, add --set vip-mode=anycast or hook
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) vip: Option<std::net::IpAddr>,
    /// Serve Ingresses on ports 80 and 443 of every node, with Traefik on masters that run pods and on labelled nodes; short for --set ingress=traefik
    #[arg(long)]
    pub(crate) ingress: bool,
    #[command(flatten)]
    pub(crate) secret: SecretArguments,
    /// A file with a second join secret, which admits nodes but no masters
    #[arg(long, value_name = "FILE")]
    pub(crate) node_secret_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) machine: MachineArguments,
    #[command(flatten)]
    pub(crate) checks: NetworkChecks,
    #[command(flatten)]
    pub(crate) setup: SetupArguments,
}

/// `trireme join`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme join https://10.0.0.1:6443 --secret-file join.secret
  trireme join https://10.0.0.1:6443 --secret-file join.secret --master --address 10.0.0.2
  trireme join https://10.0.0.1:6443 --secret-file join.secret --node --address 10.0.0.2 --start
  trireme join https://10.0.0.1:6443 --secret-file join.secret --node-labels disk=ssd --node-taints dedicated=db:NoSchedule
  trireme join https://10.0.0.1:6443 --token abcdef.0123456789abcdef --pin sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  trireme join https://10.0.0.1:6443 --token abcdef.0123456789abcdef --pin sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef --address 10.0.0.2 --certificate-key 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef")]
#[command(group(ArgGroup::new("master_credential").multiple(true).args(["certificate_key", "secret_file", "secret"])))]
pub(crate) struct JoinArguments {
    /// The API URL of any master
    #[arg(value_name = "URL")]
    pub(crate) server: Url,
    /// The token, as `trireme token create` printed it
    #[arg(
        long,
        env = "TRIREME_TOKEN",
        hide_env_values = true,
        required_unless_present = "join_secret",
        conflicts_with = "join_secret"
    )]
    pub(crate) token: Option<String>,
    #[command(flatten)]
    pub(crate) secret: SecretArguments,
    /// Join as a master; --certificate-key and --node imply it
    #[arg(long, requires = "master_credential", requires = "address")]
    pub(crate) master: bool,
    /// How long a machine with a join secret waits for the cluster
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = super::keys::timeout, conflicts_with = "token")]
    pub(crate) discovery_timeout: Span,
    /// The SHA-256 pin of the cluster's CA; repeatable
    #[arg(
        long = "pin",
        required_unless_present_any = ["without_pin", "join_secret"],
        value_name = "sha256:HEX"
    )]
    pub(crate) pins: Vec<Pin>,
    /// Skip the CA pin and trust any cluster that knows the token
    #[arg(long, conflicts_with = "pins")]
    pub(crate) without_pin: bool,
    /// Join as a master, with the key that `trireme token create --master` printed
    #[arg(
        long,
        env = "TRIREME_CERTIFICATE_KEY",
        hide_env_values = true,
        requires = "address",
        conflicts_with = "join_secret",
        value_name = "HEX"
    )]
    pub(crate) certificate_key: Option<BundleKey>,
    /// Join as a witness: a voter with the data, but without an API server or the cluster's keys
    #[arg(long, requires = "master_credential", conflicts_with_all = ["kubeconfig", "names", "control_plane", "node"])]
    pub(crate) witness: bool,
    /// Join as a read replica: a master that does not vote and runs no controllers or scheduler
    #[arg(long, requires = "master_credential", conflicts_with = "witness")]
    pub(crate) read_replica: bool,
    /// Join as a spare: a master that gets the vote of one that has been dead for `dead-voter-timeout`
    #[arg(long, requires = "master_credential", conflicts_with_all = ["witness", "read_replica"])]
    pub(crate) spare: bool,
    #[command(flatten)]
    pub(crate) machine: MachineArguments,
    #[command(flatten)]
    pub(crate) checks: NetworkChecks,
    #[command(flatten)]
    pub(crate) setup: SetupArguments,
}

impl JoinArguments {
    /// Whether the machine becomes a member of the store.
    pub(crate) fn is_master(&self) -> bool {
        // With a node's token, `--node` adds a node to the master that is there.
        let has_secret = self.token.is_none();
        self.master
            || (self.setup.node && has_secret)
            || self.certificate_key.is_some()
            || self.witness
            || self.read_replica
            || self.spare
    }
}

/// `trireme reset`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme reset
  trireme reset --dry-run
  trireme reset --yes --force")]
pub(crate) struct ResetArguments {
    /// The directory of certificates and configuration
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
    /// The store's data directory [default: that in the master's settings]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Print the plan and change nothing
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Continue if the cluster or the container runtime cannot be reached, or the settings are invalid
    #[arg(long)]
    pub(crate) force: bool,
}

/// `trireme token`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme token create
  trireme token create --master --ttl 2h
  trireme token generate
  trireme token create --master --secret-file join.secret
  trireme token list
  trireme token delete abcdef")]
pub(crate) struct TokenArguments {
    #[command(subcommand)]
    pub(crate) action: TokenCommand,
    /// The directory of this master
    #[arg(long, global = true, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
    /// The administrator's kubeconfig [default: that of the master in DIR]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print its join command
    Create {
        /// The token's lifetime; 0 for no expiry [default: 24h, or 0 with --secret-file]
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Option<Span>,
        /// Register the join secret in this file instead; with --master it also admits masters
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// A description of the token
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
        /// Also upload the CAs and settings that a master needs, encrypted with a key that is printed and not stored
        #[arg(long)]
        master: bool,
    },
    /// Print a random join secret; it needs no cluster
    Generate,
    /// List the tokens
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Delete tokens
    Delete {
        /// Tokens, or their IDs (the first six characters)
        #[arg(required = true, value_name = "TOKEN")]
        tokens: Vec<String>,
    },
}

/// `trireme certs`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme certs list
  trireme certs rotate
  trireme certs renew")]
pub(crate) struct CertsArguments {
    #[command(subcommand)]
    pub(crate) action: CertsCommand,
    /// The directory of this machine
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        default_value = MACHINE_DIR
    )]
    pub(crate) dir: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// List this machine's certificates and their expiry dates
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Renew the certificates that are due or whose names differ from the settings
    Renew {
        /// Renew all of them
        #[arg(long)]
        force: bool,
    },
    #[command(flatten)]
    Rotation(super::RotationCommand),
}

/// The command itself rejects less than a minute, in any unit.
fn ttl(text: &str) -> Result<Span, String> {
    let span: Span = text.parse()?;
    if span.0.as_secs() >= 60 {
        deploy::config::BareNumber::Millis(60_000, "24h").check(text)?;
    }
    Ok(span)
}

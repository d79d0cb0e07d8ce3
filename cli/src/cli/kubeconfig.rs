//! The flags of `trireme kubeconfig`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use deploy::config::values::{Span, Url};
use deploy::pki::LEAF_LIFE;

use super::MACHINE_DIR;

/// `trireme kubeconfig`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme kubeconfig
  trireme kubeconfig --output /root/.kube/config
  trireme kubeconfig --user jane --group developers --ttl 12h --output jane.kubeconfig")]
pub(crate) struct KubeconfigArguments {
    /// Issue a certificate for this user [default: use the administrator's]
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub(crate) user: Option<String>,
    /// A group of the user; repeatable
    #[arg(long = "group", value_name = "NAME", requires = "user", value_parser = name)]
    pub(crate) groups: Vec<String>,
    /// The lifetime of the user's certificate, from 1m to 365d
    #[arg(long, value_name = "TIME", default_value = "8h", requires = "user", value_parser = lifetime)]
    pub(crate) ttl: Duration,
    /// The API's URL [default: the cluster's stable URL, else this master]
    #[arg(long, value_name = "URL", value_parser = https_url)]
    pub(crate) server: Option<Url>,
    /// The kubeconfig to create or merge into; - for standard output [default: DIR/admin.kubeconfig;
    /// with --user, standard output]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// The master's directory
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
}

fn name(text: &str) -> Result<String, &'static str> {
    match text.trim().is_empty() || text.contains(char::is_control) {
        true => Err("it must not be empty or contain control characters"),
        false => Ok(text.into()),
    }
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let Span(life) = text.parse::<Span>()?;
    let has_unit = text.contains(char::is_alphabetic);
    match has_unit && (Duration::from_secs(60)..=LEAF_LIFE).contains(&life) {
        true => Ok(life),
        false => Err("use a duration from 1m to 365d, such as 8h".into()),
    }
}

fn https_url(text: &str) -> Result<Url, String> {
    let url = Some(text.parse::<Url>()?).filter(|url| url.secure);
    url.ok_or_else(|| "the API is served over https only".into())
}

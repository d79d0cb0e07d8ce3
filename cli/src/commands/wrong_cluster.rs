//! Refuses a destructive command that would act on this machine's master while `KUBECONFIG` names another cluster,
//! such as a trial. These commands use no kubeconfig, but their user may believe that they do.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use api::kubeconfig::{Kubeconfig, Source};
use clap::ArgMatches;
use clap::parser::ValueSource;
use deploy::master::{CONFIG_FILE, Shared};
use deploy::pki::rotation::overlap;

use crate::base::{access, client};
use crate::cli::{
    BackupCommand, CertsCommand, Command, ConfigCommand, Connection, MACHINE_DIR, MemberCommand,
    RegionCommand, RotationCommand, SecretsCommand, TokenCommand, UpgradeCommand,
};

/// Fails unless the command is harmless, was told its cluster, or agrees with `KUBECONFIG`.
pub(crate) fn check(command: &Command, matches: &ArgMatches) -> Result<()> {
    let Some(flag) = missing_flag(command).filter(|_| !has_dir(matches)) else {
        return Ok(());
    };
    let dir = Path::new(MACHINE_DIR);
    let Some(paths) = access::from_environment().filter(|_| dir.join(CONFIG_FILE).exists()) else {
        return Ok(());
    };
    compare(&paths, dir).with_context(|| {
        format!(
            "this command would act on the master in {MACHINE_DIR}. Nothing was changed: name the cluster with \
             {flag}, or unset KUBECONFIG"
        )
    })
}

/// For a destructive command that defaults to this machine's master, the flag that names a cluster.
fn missing_flag(command: &Command) -> Option<&'static str> {
    let dir = |is_destructive: bool| is_destructive.then_some("--dir");
    let endpoints = |connection: &Connection| {
        (connection.is_empty() && !client::is_in_environment()).then_some("--endpoints")
    };
    match command {
        Command::Backup(backup) => dir(match &backup.action {
            BackupCommand::Restore(restore) if restore.undo.namespace.is_some() => {
                restore.machine.kubeconfig.is_none() && restore.undo.context.is_none()
            }
            BackupCommand::Restore(restore) => restore.in_place,
            BackupCommand::Secret { rotate, .. } => *rotate,
            BackupCommand::Confirm { .. } => true,
            _ => false,
        }),
        Command::Certs(certs) => dir(!matches!(
            certs.action,
            CertsCommand::List { .. }
                | CertsCommand::Renew { .. }
                | CertsCommand::Rotation(RotationCommand::Status { .. })
        )),
        Command::Config(config) => dir(matches!(
            config.action,
            ConfigCommand::Set { .. } | ConfigCommand::Unset { .. }
        )),
        Command::Member(member) => match member.change {
            MemberCommand::List { .. } => None,
            _ => endpoints(&member.connection),
        },
        Command::Region(region) => match &region.action {
            RegionCommand::Takeover(takeover) => endpoints(&takeover.connection),
            _ => None,
        },
        Command::Reset(_) | Command::SetAddress(_) => dir(true),
        Command::Secrets(secrets) => dir(!matches!(secrets.action, SecretsCommand::Status { .. })),
        Command::Token(token) => {
            dir(matches!(token.action, TokenCommand::Delete { .. }) && token.kubeconfig.is_none())
        }
        Command::Upgrade(upgrade) => match upgrade.command {
            UpgradeCommand::Apply(_) => dir(true),
            UpgradeCommand::Abort | UpgradeCommand::Finalize { .. } => {
                endpoints(&upgrade.connection)
            }
            _ => None,
        },
        _ => None,
    }
}

/// The parsed arguments cannot tell `--dir /etc/trireme` from the default.
fn has_dir(matches: &ArgMatches) -> bool {
    let is_given = matches.try_contains_id("dir").unwrap_or(false)
        && matches.value_source("dir") == Some(ValueSource::CommandLine);
    is_given
        || matches
            .subcommand()
            .is_some_and(|(_, inner)| has_dir(inner))
}

/// The address counts too, since a copied kubeconfig may predate a rotation.
fn compare(paths: &[PathBuf], dir: &Path) -> Result<()> {
    const UNREADABLE: &str = "cannot read KUBECONFIG";
    let file = Kubeconfig::load(paths, |path| std::fs::read(path)).context(UNREADABLE)?;
    let named = file.connection(None).context(UNREADABLE)?;
    let authorities = match named.ca {
        Some(Source::Bytes(bytes)) => bytes,
        Some(Source::File(path)) => seams::read_text(&path).context(UNREADABLE)?.into_bytes(),
        None => Vec::new(),
    };
    let own = Shared::read(dir)?;
    let mut urls = own.read_from.iter().chain(&own.control_plane);
    let server = named.server.trim_end_matches('/');
    if urls.any(|url| url == server) || overlap(&own.api_authorities(), &authorities) {
        return Ok(());
    }
    bail!("KUBECONFIG names another cluster, at {server}")
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};

    use super::*;
    use crate::cli::Cli;

    fn is_checked(line: &str) -> bool {
        let words = ["trireme"].into_iter().chain(line.split(' '));
        let matches = Cli::command().try_get_matches_from(words).unwrap();
        let cli = Cli::from_arg_matches(&matches).unwrap();
        missing_flag(&cli.command).is_some() && !has_dir(&matches)
    }

    #[test]
    fn a_destructive_command_is_checked_unless_it_names_its_cluster() {
        for (line, flag) in [
            ("backup restore --in-place", "--dir /etc/trireme"),
            ("backup restore --namespace a", "--context b"),
            ("backup confirm", "--dir trial"),
            ("backup secret --rotate", "--dir trial"),
            ("certs retire", "--dir trial"),
            ("config unset vip", "--dir trial"),
            ("member remove a", "--endpoints https://127.0.0.1:7379"),
            ("region takeover", "--dir trial"),
            ("reset", "--dir trial"),
            ("secrets rotate", "--dir trial"),
            ("set-address a", "--dir trial"),
            ("token delete abcdef", "--kubeconfig k"),
            ("upgrade apply a.deb", "--dir trial"),
            ("upgrade finalize", "--data dev"),
        ] {
            assert!(is_checked(line), "{line}");
            assert!(!is_checked(&format!("{line} {flag}")), "{line}");
        }
        for line in [
            "backup restore b --trial",
            "backup secret",
            "certs status",
            "config get",
            "member list",
            "status",
        ] {
            assert!(!is_checked(line), "{line}");
        }
    }
}

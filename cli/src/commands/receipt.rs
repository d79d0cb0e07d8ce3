//! The record of the `init` or `join` that set up this machine, by which a repetition is recognized without the cluster.
//!
//! Commands are compared with each other, not with the settings, which the operator may have changed since. A member's
//! receipt is created with its keys, all or nothing, and marked as finished after the command's last step.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result, bail};
use clap::{ArgMatches, Command, CommandFactory};
use deploy::files;
use deploy::join::secret::JoinSecret;
use deploy::master::{self, RECEIPT_FILE};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::cli::Cli;

/// The receipt of a node in its directory.
pub(super) const NODE_RECEIPT: &str = "node.receipt";

const URL: &str = "the URL";
const SECRET: &str = "the join secret";
const NODE_SECRET: &str = "the nodes' join secret";

/// The arguments in which a repetition may differ.
const IGNORED: &[&str] = &[
    // They leave no trace.
    "dir",
    "discovery_timeout",
    "skip_network_checks",
    "start",
    "start_timeout",
    // They are compared by value, wherever that comes from.
    "config",
    "secret",
    "secret_file",
    "node_secret_file",
    // Every run applies a node's settings.
    "container_runtime_endpoint",
    "hollow",
    "node",
    "node_config",
    "node_labels",
    "node_set",
    "node_taints",
    // Other flags imply it.
    "master",
];

/// A stored format: add fields with a default, and never change one.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Receipt {
    /// A digest for each argument that differs from its default.
    arguments: BTreeMap<String, String>,
    /// The pins of the cluster that a witness has joined. Other machines have the current CA.
    #[serde(default)]
    pub(super) pins: Vec<String>,
    /// The ID of the cluster that a node has joined.
    #[serde(default)]
    pub(super) cluster: Option<String>,
    pub(super) is_finished: bool,
}

/// How a command relates to an earlier one.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Repetition {
    Same,
    /// Only the join secrets, the URL or the pins differ, and may still be those of the same cluster.
    OtherAccess,
    /// These arguments differ.
    Differs(String),
}

impl Receipt {
    /// The receipt for this process's command line.
    pub(super) fn of_command(
        secret: Option<&JoinSecret>,
        node_secret: Option<&JoinSecret>,
    ) -> Result<Receipt> {
        let mut cli = Cli::command();
        let matches = cli.try_get_matches_from_mut(std::env::args_os())?;
        let mut receipt = Receipt::of_matches(&cli, &matches)?;
        for (name, secret) in [(SECRET, secret), (NODE_SECRET, node_secret)] {
            if let Some(secret) = secret {
                receipt.add(name.into(), secret.token().to_string().as_bytes());
            }
        }
        Ok(receipt)
    }

    fn of_matches(cli: &Command, matches: &ArgMatches) -> Result<Receipt> {
        let (name, matches) = matches.subcommand().context("no command was given")?;
        let mut receipt = Receipt::default();
        for argument in cli
            .find_subcommand(name)
            .into_iter()
            .flat_map(Command::get_arguments)
        {
            let id = argument.get_id().as_str();
            let given = matches.try_get_raw(id).ok().flatten();
            let values = Vec::from_iter(given.into_iter().flatten());
            let defaults = argument.get_default_values().iter();
            if IGNORED.contains(&id)
                || defaults
                    .map(|value| value.as_os_str())
                    .eq(values.iter().copied())
            {
                continue;
            }
            let mut bytes = Vec::new();
            for value in values {
                bytes.extend(value.as_encoded_bytes());
                bytes.push(0);
            }
            let name = argument.get_long().map(|long| format!("--{long}"));
            receipt.add(name.unwrap_or_else(|| URL.into()), &bytes);
        }
        Ok(receipt)
    }

    /// Records an argument by its value.
    pub(super) fn add(&mut self, name: String, value: &[u8]) {
        self.arguments
            .insert(name, hex::encode(digest(&SHA256, value)));
    }

    /// Leaves a flag out of comparisons.
    pub(super) fn ignore(&mut self, flag: &str) {
        self.arguments.remove(flag);
    }

    pub(super) fn read(path: &Path) -> Result<Option<Receipt>> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let receipt = serde_json::from_slice(&bytes).map(Some);
        receipt.with_context(|| {
            format!(
                "this machine is already set up, but {} is damaged",
                path.display()
            )
        })
    }

    /// The receipt of the member in `dir`, if there is one. It is an error if this command does not repeat that one.
    pub(super) fn of_member(&self, dir: &Path) -> Result<Option<Receipt>> {
        if !master::is_complete(dir) {
            return Ok(None);
        }
        let earlier = Receipt::read(&dir.join(RECEIPT_FILE))?;
        if let Some(Repetition::Differs(names)) = earlier.as_ref().map(|one| self.compare(one)) {
            bail!(
                "a master already exists in {}, from a command that differs in {names}: \
                 change settings with `trireme config set`, or run `trireme reset` first",
                dir.display()
            );
        }
        Ok(earlier)
    }

    pub(super) fn compare(&self, earlier: &Receipt) -> Repetition {
        let (ours, theirs) = (&self.arguments, &earlier.arguments);
        let mut names = BTreeSet::from_iter(ours.keys().chain(theirs.keys()).map(String::as_str));
        names.retain(|name| ours.get(*name) != theirs.get(*name));
        let is_access = |name: &&str| [URL, SECRET, NODE_SECRET, "--pin"].contains(name);
        let has_secret = ours.contains_key(SECRET) || ours.contains_key(NODE_SECRET);
        // Only `join` has a URL.
        let is_same_command = ours.contains_key(URL) == theirs.contains_key(URL);
        if names.is_empty() {
            Repetition::Same
        } else if has_secret && is_same_command && names.iter().all(is_access) {
            Repetition::OtherAccess
        } else {
            Repetition::Differs(Vec::from_iter(names).join(", "))
        }
    }

    /// Adds the receipt to the files of a new member.
    pub(super) fn add_to(&self, shared: &mut master::Shared) -> Result<()> {
        shared
            .files
            .insert(RECEIPT_FILE.into(), serde_json::to_vec(self)?);
        Ok(())
    }

    /// Records that the command has done everything.
    pub(super) fn finish(mut self, path: &Path) -> Result<()> {
        self.is_finished = true;
        let written = files::replace(path, &serde_json::to_vec(&self)?, files::SECRET);
        written.with_context(|| format!("cannot write {}", path.display()))
    }
}

/// What a repeated command prints. Playbooks match its end.
pub(super) fn unchanged(kind: &str) -> String {
    format!("This machine is already set up as a {kind}: nothing was changed.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receipt(line: &str, secret: Option<&str>) -> Receipt {
        let mut cli = Cli::command();
        let words = ["trireme"].into_iter().chain(line.split(' '));
        let matches = cli.try_get_matches_from_mut(words).unwrap();
        let mut receipt = Receipt::of_matches(&cli, &matches).unwrap();
        if let Some(secret) = secret {
            receipt.add(SECRET.into(), secret.as_bytes());
        }
        receipt
    }

    #[test]
    fn a_stored_receipt_matches_its_command_in_any_spelling() {
        let stored = r#"{"is-finished": true, "arguments":
            {"--address": "ffe9aaeaa2a2d5048174df0b80599ef0197ec024c4b051bc9860cff58ef7f9f3"}}"#;
        let stored: Receipt = serde_json::from_str(stored).unwrap();
        let compare = |line| receipt(line, None).compare(&stored);
        assert_eq!(
            compare("init --api-port 6443 --address=a"),
            Repetition::Same
        );
        let differs = Repetition::Differs("--address, --set".into());
        assert_eq!(compare("init --address b --set v=2"), differs);
    }

    #[test]
    fn another_secret_or_url_may_be_the_same_cluster() {
        let join = |url| format!("join {url} --secret-file f --master --address a");
        let first = receipt(&join("https://a:1"), Some("one"));
        let second = receipt(&join("https://b:1"), Some("two"));
        assert_eq!(second.compare(&first), Repetition::OtherAccess);
        let init = receipt("init --address a", Some("one"));
        assert_eq!(init.compare(&first), Repetition::Differs(URL.into()));
    }
}

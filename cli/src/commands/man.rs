//! `trireme man`: manual pages, generated from the command line's help.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use clap::CommandFactory;

use crate::cli::Cli;

/// Writes `trireme.1`, and a page for each subcommand, into a directory.
pub(crate) fn run(dir: &Path) -> Result<()> {
    let mut command = verbatim_examples(Cli::command()).disable_help_subcommand(true);
    command.build();
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command, dir))
        .with_context(|| format!("cannot write manual pages to {}", dir.display()))
}

/// Separates the lines of the examples, which a page would otherwise fill into one paragraph.
fn verbatim_examples(command: clap::Command) -> clap::Command {
    let examples = command
        .get_after_help()
        .map(|help| help.to_string().replace('\n', "\n\n"));
    let command = command.mut_subcommands(verbatim_examples);
    match examples {
        Some(examples) => command.after_long_help(examples),
        None => command,
    }
}

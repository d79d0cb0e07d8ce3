//! The commands of `trireme --help`, in groups. clap has headings for flags only.

use clap::Command;

const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Set up",
        &[
            "dev",
            "envtest",
            "init",
            "join",
            "token",
            "kubeconfig",
            "migrate",
            "reset",
        ],
    ),
    (
        "Inspect",
        &["status", "explain", "console", "support-bundle"],
    ),
    (
        "Operate",
        &[
            "config",
            "upgrade",
            "member",
            "certs",
            "secrets",
            "set-address",
            "reconnect",
        ],
    ),
    (
        "Back up and recover",
        &["backup", "recover", "region", "volume"],
    ),
    (
        "Run a component",
        &[
            "server",
            "node",
            "store",
            "apiserver",
            "controller-manager",
            "cloud-controller-manager",
            "scheduler",
        ],
    ),
];

/// Replaces the list of commands in the help. Those without a group come last.
pub(crate) fn with_groups(program: Command) -> Command {
    let style = program.get_styles().get_header();
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n\n");
    let visible = program
        .get_subcommands()
        .filter(|command| !command.is_hide_set());
    let others: Vec<&str> = visible
        .map(Command::get_name)
        .filter(|name| !GROUPS.iter().any(|(_, names)| names.contains(name)))
        .collect();
    for (heading, names) in GROUPS.into_iter().chain([("Other commands", &others[..])]) {
        let commands = names
            .iter()
            .filter_map(|name| program.find_subcommand(name));
        template += &format!("{style}{heading}:{style:#}\n{}\n", list(commands));
    }
    template += &format!("{style}Options:{style:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

fn list<'a>(commands: impl Iterator<Item = &'a Command>) -> String {
    let commands = commands
        .enumerate()
        .map(|(place, command)| command.clone().display_order(place));
    let mut group = Command::new("group")
        .subcommands(commands)
        .disable_help_subcommand(true)
        .max_term_width(super::HELP_WIDTH)
        .help_template("{subcommands}");
    group.render_help().ansi().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_help_lists_each_visible_command_once() {
        let help = with_groups(Cli::command()).render_help().to_string();
        for command in Cli::command().get_subcommands() {
            let count = help
                .matches(&format!("\n  {} ", command.get_name()))
                .count();
            assert_eq!(
                count,
                usize::from(!command.is_hide_set()),
                "{command}: {help}"
            );
        }
        for (heading, names) in GROUPS {
            let mut sections = help.split("\n\n");
            let section = sections.find(|text| text.starts_with(heading)).unwrap();
            for name in names {
                assert!(
                    section.contains(&format!("\n  {name} ")),
                    "{name}: {section}"
                );
            }
        }
    }
}

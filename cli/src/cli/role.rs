//! The flags of a role, built from the declarations of its settings. Values stay text here: the loader parses and
//! validates them, whatever their source.

use std::collections::BTreeSet;
use std::iter::once;
use std::marker::PhantomData;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches, value_parser};
use deploy::config::{self, Setting, Settings, Sources, StoreConfig, Syntax};

/// The command line of the role with the settings `S`.
#[derive(Debug)]
pub(crate) struct RoleArguments<S> {
    pub(crate) config: Option<PathBuf>,
    /// The flags that were given, by key.
    pub(crate) flags: Vec<(String, Vec<String>)>,
    settings: PhantomData<S>,
}

impl<S> RoleArguments<S> {
    pub(crate) fn sources(&self, environment: Vec<(String, String)>) -> Sources {
        Sources {
            file: self.config.clone(),
            environment,
            flags: self.flags.clone(),
        }
    }
}

impl<S: Settings> Args for RoleArguments<S> {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .env("TRIREME_CONFIG")
            .help("YAML configuration file");
        // Upstream's flags are hundreds, so only the role that runs gets them.
        command
            .arg(config)
            .args(flags::<S>())
            .defer(|command| command.args(upstream_flags::<S>().into_iter().map(hidden_flag::<S>)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<S: Settings> FromArgMatches for RoleArguments<S> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given = |key: &str| {
            let values = matches.get_many::<String>(key)?;
            Some((key.to_string(), values.cloned().collect()))
        };
        let keys = S::table().iter().map(|setting| setting.key.as_str());
        let keys = keys.flat_map(|key| once(key).chain(visible_aliases::<S>(key)));
        let keys = upstream_flags::<S>().into_iter().chain(keys);
        Ok(Self {
            config: matches.get_one::<PathBuf>("config").cloned(),
            flags: keys.filter_map(given).collect(),
            settings: PhantomData,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn aliases<S: Settings>(key: &str) -> impl Iterator<Item = &'static str> {
    let pairs = S::ALIASES.iter();
    pairs.filter_map(move |&(alias, of)| (of == key).then_some(alias))
}

/// The store's aliases are hidden, and a master takes them too. Any other alias is a flag of its own.
fn visible_aliases<S: Settings>(key: &str) -> impl Iterator<Item = &'static str> {
    aliases::<S>(key).filter(move |alias| !StoreConfig::ALIASES.contains(&(alias, key)))
}

fn flags<S: Settings>() -> Vec<Arg> {
    let mut flags = Vec::new();
    for setting in S::table() {
        let key = setting.key.as_str();
        let hidden = aliases::<StoreConfig>(key);
        flags.push(flag(key, setting).aliases(hidden).help(help(setting)));
        for alias in visible_aliases::<S>(key) {
            let help = format!("The same as --{key}");
            flags.push(flag(alias, setting).conflicts_with(key).help(help));
        }
    }
    flags
}

/// The flags of upstream that are not ours. The loader translates, ignores or refuses each.
fn upstream_flags<S: Settings>() -> BTreeSet<&'static str> {
    let is_flag = |name: &&str| !name.contains(|c: char| c.is_uppercase() || c == '.');
    let mut names = BTreeSet::from_iter(config::upstream_names::<S>().filter(is_flag));
    let keys = S::table().iter().map(|setting| setting.key.as_str());
    let own = keys.flat_map(|key| {
        once(key)
            .chain(aliases::<S>(key))
            .chain(aliases::<StoreConfig>(key))
    });
    for name in own.chain(["config", "help", "version"]) {
        names.remove(name);
    }
    names
}

fn hidden_flag<S: Settings>(name: &'static str) -> Arg {
    let flag = Arg::new(name)
        .long(name)
        .num_args(0..=1)
        .default_missing_value("true")
        .allow_negative_numbers(true)
        .hide(true);
    // Of a flag that is no alias, every value is checked.
    match config::canonical::<S>(name) == name {
        true => flag.action(ArgAction::Append),
        false => flag.overrides_with(name),
    }
}

fn flag(name: &'static str, setting: &'static Setting) -> Arg {
    let flag = Arg::new(name)
        .long(name)
        // A name of one letter is also a short flag, as klog's `-v`.
        .short(name.parse::<char>().ok())
        .value_name(setting.value_name.as_str())
        .help_heading(setting.section)
        .action(ArgAction::Set);
    match setting.syntax {
        Syntax::Single => flag,
        Syntax::Signed => flag.allow_negative_numbers(true),
        Syntax::Bool => flag
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
        Syntax::List => flag.action(ArgAction::Append),
        Syntax::SignedList => flag.action(ArgAction::Append).allow_hyphen_values(true),
    }
}

/// The help for a terminal, where a Markdown link is its text and its page.
fn help(setting: &Setting) -> String {
    let mut help = setting.help.trim_end_matches('.').to_string();
    while let Some((start, end)) = help.split_once("](")
        && let Some((before, text)) = start.rsplit_once('[')
        && let Some((target, after)) = end.split_once(')')
    {
        let page = target.split('#').next().filter(|page| !page.is_empty());
        let page = page.unwrap_or("settings.md");
        help = match page.strip_prefix("../") {
            Some(path) => format!("{before}{text} (docs/{path}){after}"),
            None => format!("{before}{text} (docs/reference/{page}){after}"),
        };
    }
    let default = setting.shown_default.replace('`', "");
    format!("{help} [default: {default}]")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use deploy::config::{self, ApiServerConfig, Declared, NodeConfig, ServerConfig};

    use super::*;
    use crate::cli::Cli;

    /// The given flags as `KEY=VALUE+VALUE`; `None` for a usage error.
    fn given<S: Settings>(line: &str) -> Option<String> {
        let command = RoleArguments::<S>::augment_args(Command::new("role")).no_binary_name(true);
        let matches = command.try_get_matches_from(line.split_whitespace()).ok()?;
        let arguments = RoleArguments::<S>::from_arg_matches(&matches).unwrap();
        let flags = arguments.flags.iter();
        let flags = flags.map(|(key, values)| format!("{key}={}", values.join("+")));
        Some(Vec::from_iter(flags).join(" "))
    }

    #[test]
    fn every_setting_has_a_flag_and_every_flag_a_setting() {
        fn check<S: Settings>(role: &str) {
            let program = Cli::command();
            let flags = program.find_subcommand(role).unwrap().get_arguments();
            let flags = flags.filter(|flag| !flag.is_hide_set());
            let mut flags = Vec::from_iter(flags.filter_map(Arg::get_long));
            flags.retain(|flag| *flag != "config");
            flags.sort_unstable();
            let serialized = config::listed(&S::default()).into_iter();
            assert_eq!(flags, Vec::from_iter(serialized.map(|(key, _)| key)));
        }
        check::<config::StandaloneStoreConfig>("store");
        check::<ServerConfig>("server");
        check::<config::ControllerManagerConfig>("controller-manager");
        check::<config::CloudConfig>("cloud-controller-manager");
        check::<config::SchedulerConfig>("scheduler");
        check::<NodeConfig>("node");
    }

    #[test]
    fn only_what_was_given_overrides() {
        let store = |line| given::<config::StandaloneStoreConfig>(line).unwrap();
        assert_eq!(
            store(
                "--name a --listen-peer-urls b --listen-peer-urls c --client-ca-file x --insecure"
            ),
            "name=a listen-peer-urls=b+c trusted-ca-file=x insecure=true"
        );
        assert_eq!(store("--insecure=false"), "insecure=false");
        assert_eq!(store(""), "");
    }

    #[test]
    fn flags_have_upstreams_syntax() {
        let server = given::<ServerConfig>("--client-ca-file x -v 4 --controllers -ttl");
        assert_eq!(server.unwrap(), "trusted-ca-file=x v=4 controllers=-ttl");
        let api = given::<ApiServerConfig>("--client-ca-file x");
        assert_eq!(api.unwrap(), "client-ca-file=x");
        let node = given::<NodeConfig>("--pod-max-pids -1");
        assert_eq!(node.unwrap(), "pod-max-pids=-1");
        let unlisted = given::<ApiServerConfig>("--vmodule a --watch-cache --vmodule=b");
        assert_eq!(unlisted.unwrap(), "vmodule=a+b watch-cache=true");
        for wrong in [
            "--anonymous-auth false",
            "--name a --name b",
            "--client-ca-file x --api-client-ca-file y",
        ] {
            assert_eq!(given::<ApiServerConfig>(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_help_names_linked_pages() {
        let mut setting = StoreConfig::setting("learner").unwrap().clone();
        setting.help = "See `[::]`, [one](../setup/a.md#b) and [two](#c).";
        let plain = "See `[::]`, one (docs/setup/a.md) and two (docs/reference/settings.md) [default: false]";
        assert_eq!(help(&setting), plain);
    }
}

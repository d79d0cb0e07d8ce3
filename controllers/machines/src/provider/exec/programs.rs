//! The configured programs, without IO: the arguments and environment of a call, and the meaning of its output.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::provider::{Call, Error, FileError, NewMachine, Operation, Power};

const TOKEN: &str = "JOIN_TOKEN";
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The value of a variable with one of these in its name is removed from messages.
const SECRET_WORDS: [&str; 6] = ["PASS", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "AUTH"];
/// Ours, virsh's and ipmitool's.
const ON_STATES: [&str; 3] = ["on", "running", "Chassis Power is on"];
const OFF_STATES: [&str; 3] = ["off", "shut off", "Chassis Power is off"];

type Variables = BTreeMap<String, String>;

/// The section `exec` of the file.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Programs {
    env: Variables,
    /// The only machines that programs are run for, by name or `PREFIX*`.
    machines: Option<BTreeMap<String, Variables>>,
    list: Option<Vec<String>>,
    create: Option<Vec<String>>,
    delete: Option<Vec<String>>,
    power_off: Option<Vec<String>>,
    power_state: Option<Vec<String>>,
    on_states: Option<Vec<String>>,
    off_states: Option<Vec<String>>,
}

/// The machine of a call.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    All,
    Named(&'a str),
    New(&'a NewMachine),
}

/// One run of a program.
pub(super) struct Invocation {
    pub(super) program: String,
    pub(super) arguments: Vec<String>,
    pub(super) env: Variables,
    pub(super) needs_output: bool,
}

impl Invocation {
    /// A run with the default `PATH`, whose output is not needed.
    pub(super) fn plain(program: &str, arguments: &[String]) -> Self {
        Self {
            program: program.into(),
            arguments: arguments.to_vec(),
            env: Variables::from([("PATH".into(), DEFAULT_PATH.into())]),
            needs_output: false,
        }
    }

    pub(super) fn secrets(&self) -> Vec<&str> {
        let is_secret = |name: &str| {
            SECRET_WORDS
                .iter()
                .any(|word| name.to_uppercase().contains(word))
        };
        let secrets = self.env.iter().filter(|(name, _)| is_secret(name));
        // A YAML block ends in a newline, which a program may not print.
        let lines = secrets.flat_map(|(_, value)| value.lines().map(str::trim));
        let values = self.env.values().chain(&self.arguments);
        lines
            .chain(values.filter_map(|value| url_password(value)))
            .collect()
    }
}

fn url_password(text: &str) -> Option<&str> {
    let (user_info, _) = text.split_once("://")?.1.rsplit_once('@')?;
    Some(user_info.split_once(':')?.1)
}

impl Programs {
    pub(super) fn command(&self, operation: Operation) -> Option<&[String]> {
        match operation {
            Operation::List => self.list.as_deref(),
            Operation::Create => self.create.as_deref(),
            Operation::Delete => self.delete.as_deref(),
            Operation::PowerOff => self.power_off.as_deref(),
            Operation::PowerState => self.power_state.as_deref(),
        }
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        Operation::ALL
            .into_iter()
            .filter_map(|operation| Some(self.command(operation)?.first()?.as_str()))
    }

    pub(super) fn invocation(
        &self,
        operation: Operation,
        call: &Call,
        target: Target<'_>,
    ) -> Result<Invocation, Error> {
        let command = self.command(operation).and_then(<[String]>::split_first);
        let (program, templates) = command.ok_or(Error::Unsupported)?;
        let mut env = Variables::from([("PATH".into(), DEFAULT_PATH.into())]);
        env.extend(self.env.clone());
        if let Some(name) = target.name() {
            env.extend(self.entry(name).ok_or(match operation {
                Operation::Create | Operation::Delete => Error::NameNotAllowed,
                _ => Error::UnknownMachine,
            })?);
        }
        env.extend(built_in(&call.cluster, call.epoch, target));
        let argument = |template: &String| match expand(template, &env) {
            // An empty value can uncover a dash, as in `$(MACHINE_ZONE)-a`.
            Ok(argument) if template.starts_with('-') || !argument.starts_with('-') => Ok(argument),
            _ => Err(Error::InvalidValue {
                field: "value for the argument",
                value: template.clone(),
            }),
        };
        Ok(Invocation {
            program: program.clone(),
            arguments: templates.iter().map(argument).collect::<Result<_, _>>()?,
            env,
            needs_output: matches!(operation, Operation::List | Operation::PowerState),
        })
    }

    /// The variables of a managed machine. Its name wins over a prefix, and a longer prefix over a shorter one.
    fn entry(&self, name: &str) -> Option<Variables> {
        let Some(machines) = &self.machines else {
            return Some(Variables::new());
        };
        let prefixes = (0..=name.len()).rev().filter_map(|end| name.get(..end));
        let mut by_prefix = prefixes.filter_map(|prefix| machines.get(&format!("{prefix}*")));
        machines.get(name).or_else(|| by_prefix.next()).cloned()
    }

    /// The managed machines in the output of `list`.
    pub(super) fn names(&self, output: &str) -> Result<BTreeSet<String>, Error> {
        // Split at white space, JSON or CSV would be a list that lacks every machine.
        if output.contains(['"', ',', '{', '[']) {
            return Err(Error::InvalidResponse(
                "not names separated by white space".into(),
            ));
        }
        let names = output
            .split_whitespace()
            .filter(|name| self.entry(name).is_some());
        Ok(names.map(String::from).collect())
    }

    /// The state that the whole output of `powerState` names.
    pub(super) fn power(&self, output: &str) -> Option<Power> {
        let is_named = |state: &str| state.trim().eq_ignore_ascii_case(output.trim());
        let is_in = |given: &Option<Vec<String>>, defaults: [&str; 3]| match given {
            Some(states) => states.iter().any(|state| is_named(state)),
            None => defaults.into_iter().any(is_named),
        };
        match is_in(&self.on_states, ON_STATES) {
            true => Some(Power::On),
            false => is_in(&self.off_states, OFF_STATES).then_some(Power::Off),
        }
    }

    pub(super) fn validate(&self) -> Result<(), FileError> {
        validate_variables("exec.env", &self.env)?;
        for (key, variables) in self.machines.iter().flatten() {
            let field = format!("exec.machines[{key}]");
            let name = key
                .strip_suffix('*')
                .map_or(key.clone(), |prefix| format!("{prefix}a"));
            if !api::name::dns_1123_subdomain(&name).is_empty() {
                return Err(FileError::invalid(
                    &field,
                    "must be the name of a Node, or PREFIX*",
                ));
            }
            validate_variables(&field, variables)?;
        }
        for operation in Operation::ALL {
            self.validate_command(operation)?;
        }
        let is_ambiguous =
            |state: &String| state.trim().is_empty() || self.power(state) != Some(Power::Off);
        let (field, message) = if self.paths().next().is_none() {
            ("exec", "set at least one operation")
        } else if self.power_off.is_some() && self.power_state.is_none() {
            ("exec.powerState", "required to confirm powerOff")
        } else if self.create.is_some() && self.delete.is_none() {
            ("exec.delete", "required with create")
        } else if self.off_states.iter().flatten().any(is_ambiguous) {
            ("exec.offStates", "a state must not be empty or in onStates")
        } else {
            return Ok(());
        };
        Err(FileError::invalid(field, message))
    }

    fn validate_command(&self, operation: Operation) -> Result<(), FileError> {
        let Some(command) = self.command(operation) else {
            return Ok(());
        };
        let field = format!("exec.{operation}");
        if !command
            .first()
            .is_some_and(|path| path.starts_with('/') && !path.contains("$("))
        {
            return Err(FileError::invalid(
                &field,
                "must begin with an absolute path without variables",
            ));
        }
        let new = NewMachine::default();
        let target = match operation {
            Operation::List => Target::All,
            Operation::Create => Target::New(&new),
            _ => Target::Named(""),
        };
        let check = |mut variables: Variables| {
            variables.extend(self.env.clone());
            variables.extend(built_in("", 0, target));
            command
                .iter()
                .try_for_each(|template| expand(template, &variables).map(drop))
        };
        let Some(machines) = self.machines.as_ref().filter(|_| target.name().is_some()) else {
            return check(Variables::new()).map_err(|error| FileError::invalid(&field, error));
        };
        machines.iter().try_for_each(|(key, variables)| {
            check(variables.clone()).map_err(|error| match error {
                TemplateError::Undefined(_) => {
                    FileError::invalid(&field, format!("{error} for {key}"))
                }
                _ => FileError::invalid(&field, error),
            })
        })
    }
}

impl<'a> Target<'a> {
    fn name(self) -> Option<&'a str> {
        match self {
            Self::All => None,
            Self::Named(name) => Some(name),
            Self::New(machine) => Some(&machine.name),
        }
    }
}

/// The variables that the master sets.
fn built_in(cluster: &str, epoch: i64, target: Target<'_>) -> Variables {
    let mut all = vec![
        ("CLUSTER_NAME", cluster.to_string()),
        ("LEADER_EPOCH", epoch.to_string()),
    ];
    all.extend(target.name().map(|name| ("MACHINE_NAME", name.to_string())));
    if let Target::New(machine) = target {
        let new = machine.clone();
        let labels = new
            .labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        all.extend([
            ("MACHINE_POOL", new.pool),
            ("MACHINE_TYPE", new.machine_type),
            ("MACHINE_REGION", new.region),
            ("MACHINE_ZONE", new.zone),
            ("MACHINE_LABELS", Vec::from_iter(labels).join(",")),
            ("MACHINE_TAINTS", new.taints.join(",")),
            ("JOIN_URL", new.join.url),
            ("JOIN_PIN", new.join.pin),
            (TOKEN, new.join.token),
        ]);
    }
    all.into_iter()
        .map(|(name, value)| (name.to_string(), value))
        .collect()
}

fn validate_variables(field: &str, variables: &Variables) -> Result<(), FileError> {
    let reserved = built_in("", 0, Target::New(&NewMachine::default()));
    for name in variables.keys() {
        if reserved.contains_key(name) {
            return Err(FileError::invalid(
                field,
                format!("{name} is set by the master"),
            ));
        }
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            return Err(FileError::invalid(
                field,
                format!("{name:?} is not a variable name"),
            ));
        }
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
enum TemplateError {
    #[error("$({0}) is not defined")]
    Undefined(String),
    #[error("`$(` is not closed; write `$$(` for the characters themselves")]
    Unclosed,
    #[error("all users can read arguments: read JOIN_TOKEN from the environment")]
    Token,
    #[error("no shell expands this argument: write $({0})")]
    ShellSyntax(String),
}

/// Replaces each `$(NAME)`, in one pass. Unlike in a container's command, an undefined name is an error.
fn expand(template: &str, variables: &Variables) -> Result<String, TemplateError> {
    // Given the literal text, an idempotent `delete` would succeed without deleting anything.
    let shell_name = template
        .strip_prefix('$')
        .map(|name| name.trim_matches(['{', '}']));
    if let Some(name) = shell_name.filter(|name| variables.contains_key(*name)) {
        return Err(TemplateError::ShellSyntax(name.into()));
    }
    let (mut expanded, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once("$(") {
        expanded.push_str(before);
        if before.ends_with('$') {
            expanded.push('(');
            rest = after;
            continue;
        }
        let (name, after) = after.split_once(')').ok_or(TemplateError::Unclosed)?;
        if name == TOKEN {
            return Err(TemplateError::Token);
        }
        expanded.push_str(
            variables
                .get(name)
                .ok_or_else(|| TemplateError::Undefined(name.into()))?,
        );
        rest = after;
    }
    Ok(expanded + rest)
}

//! Keeps the values of variables out of the runtime's errors, which end up in events, statuses and logs.
//!
//! Runtimes quote a program that they cannot execute, and a variable that they reject. They escape and cut what they
//! quote, and an exit status outlives the values, so such a message is rebuilt from fixed phrases and the spec.

use api::values::go::quote;
use k8s_openapi::api::core::v1::Container;

/// runc's errors about a variable have this, in wordings that differ between its versions.
const ABOUT_VARIABLE: &str = "environment variable";
const REJECTED_VARIABLE: &str = "invalid environment variable; check that no value has a NUL byte";
/// The errors of runc, crun and gVisor about the program have one of these.
const ABOUT_PROGRAM: [&str; 2] = ["exec", "failed to load"];
const CAUSES: [&str; 7] = [
    "executable file not found in $PATH",
    "not found in $PATH",
    "no such file or directory",
    "permission denied",
    "not a directory",
    "is a directory",
    "file name too long",
];

/// The runtime's error about starting a container, without expanded values.
pub(crate) fn conceal_start(error: String, container: &Container) -> String {
    let mut words = container.command.iter().chain(&container.args).flatten();
    conceal(error, words.next())
}

/// The runtime's error about running a command, whose first word is given as the spec has it.
pub(crate) fn conceal(error: String, program: Option<&String>) -> String {
    let is_about_program = ABOUT_PROGRAM.iter().any(|phrase| error.contains(phrase));
    let expanded = program.filter(|program| is_about_program && program.contains("$("));
    match expanded {
        _ if error.contains(ABOUT_VARIABLE) => REJECTED_VARIABLE.into(),
        Some(program) => {
            let cause = CAUSES.into_iter().find(|cause| error.contains(cause));
            let cause = cause.unwrap_or("see the log of the container runtime");
            format!("cannot execute {}: {cause}", quote(program))
        }
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(argument: &str, error: &str) -> String {
        let container = Container {
            args: Some(vec![argument.into(), "$(OTHER)".into()]),
            ..Default::default()
        };
        conceal_start(error.into(), &container)
    }

    #[test]
    fn values_are_removed_and_causes_are_kept() {
        for (error, cause) in [
            (
                r#"runc create failed: exec: "/a hunter2": stat /a hunter2: no such file or directory: unknown"#,
                "no such file or directory",
            ),
            (
                "executable file `/a hunter2` not found in $PATH",
                "not found in $PATH",
            ),
            (
                "failed to load /a hunter2: odd",
                "see the log of the container runtime",
            ),
        ] {
            assert_eq!(
                of("/a $(KEY)", error),
                format!("cannot execute \"/a $(KEY)\": {cause}")
            );
        }
        assert_eq!(
            of(
                "a",
                r#"environment variable value can't contain null(\x00): "KEY=hunter2\x00""#
            ),
            REJECTED_VARIABLE
        );
    }

    #[test]
    fn other_errors_are_unchanged() {
        for (argument, error) in [
            ("a", r#"exec: "a": executable file not found in $PATH"#),
            ("--key=$(KEY)", "error mounting /a: not a directory"),
        ] {
            assert_eq!(of(argument, error), error);
        }
    }
}

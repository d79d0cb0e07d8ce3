//! Turns a Markdown page into the steps that test it. CONTRIBUTING.md describes the directives.

use std::str::Lines;

use super::quoted;

/// Languages of fenced blocks that hold data. Any other but `sh` is an error, so that no block of
/// commands escapes the test by its label.
const DATA: [&str; 4] = ["json", "text", "toml", "yaml"];

/// The condition under which `trireme dev` has started.
const READY: &str = r#"grep -qx ready "$OUTPUT""#;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Runs a command that must succeed.
    Run(String),
    /// Repeats a command until it succeeds.
    Until(String),
    /// Starts a command in the background and waits for the condition.
    Start { command: String, until: String },
    /// Sends SIGTERM to the command that was started last, which must exit with 0.
    Stop,
    /// As the first step: the page continues the session of another, whose cluster it shares.
    After(String),
    /// A command for the test bed, which the page's script in `bed/` runs.
    Bed(String),
}

/// How the commands of the next block are run.
#[derive(Default)]
enum Mode {
    #[default]
    Run,
    Skip,
    Bed,
    Serve,
    Foreground(String),
}

/// The steps of a page, in order; or what is wrong with its markup.
pub(super) fn steps(page: &str) -> Result<Vec<Step>, String> {
    let (mut steps, mut mode) = (Vec::new(), Mode::default());
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        let text = line.trim();
        if let Some(comment) = text.strip_prefix("<!-- test:") {
            let directive = comment.strip_suffix("-->");
            let directive = directive.ok_or(format!("a directive must be one line: {text}"))?;
            match directive.trim() {
                "output" => expect_output(&mut lines, &mut steps, Step::Run)?,
                "output, eventually" => expect_output(&mut lines, &mut steps, Step::Until)?,
                other => follow(other, &mut steps, &mut mode)?,
            }
        } else if let Some(language) = text.strip_prefix("```") {
            let indent = &line[..line.len() - line.trim_start().len()];
            let block = lines.by_ref().take_while(|line| line.trim() != "```");
            let block: Vec<&str> = block
                .map(|line| line.strip_prefix(indent).unwrap_or(line))
                .collect();
            if language == "sh" {
                let mode = std::mem::take(&mut mode);
                steps.extend(commands(&block).into_iter().flat_map(|one| mode.of(one)));
            } else if !DATA.contains(&language) {
                return Err(format!(
                    "label the block ```sh or one of {DATA:?}: {block:?}"
                ));
            }
        }
    }
    Ok(steps)
}

/// Makes the last step compare its command's output with the block that `lines` begin with.
fn expect_output(
    lines: &mut Lines<'_>,
    steps: &mut Vec<Step>,
    step: fn(String) -> Step,
) -> Result<(), String> {
    let (Some(Step::Run(command)), Some("```text")) = (steps.pop(), lines.next()) else {
        return Err("`output` must stand between a command and a ```text block".into());
    };
    let expected = Vec::from_iter(lines.take_while(|line| *line != "```")).join("\n");
    let check = format!("prints {} {}", quoted(&command), quoted(&expected));
    steps.push(step(check));
    Ok(())
}

fn follow(directive: &str, steps: &mut Vec<Step>, mode: &mut Mode) -> Result<(), String> {
    match directive.split_once(' ').unwrap_or((directive, "")) {
        ("skip,", _reason) if directive != "skip," => *mode = Mode::Skip,
        ("bed", "") => *mode = Mode::Bed,
        ("serve", "") => *mode = Mode::Serve,
        ("foreground", "") => *mode = Mode::Foreground(READY.into()),
        ("foreground,", rest) if rest.starts_with("until ") => {
            *mode = Mode::Foreground(rest["until ".len()..].into());
        }
        ("serve", command) => steps.push(Step::Start {
            command: command.into(),
            until: READY.into(),
        }),
        ("after", page) if steps.is_empty() => steps.push(Step::After(page.into())),
        ("stop", "") => steps.push(Step::Stop),
        ("run", command) => steps.push(Step::Run(command.into())),
        ("until", command) => steps.push(Step::Until(command.into())),
        _ => return Err(format!("unknown directive: {directive}")),
    }
    Ok(())
}

impl Mode {
    fn of(&self, command: String) -> Vec<Step> {
        match self {
            Mode::Run => vec![Step::Run(command)],
            Mode::Foreground(until) => {
                let until = until.clone();
                vec![Step::Start { command, until }, Step::Stop]
            }
            Mode::Serve => {
                let until = READY.into();
                vec![Step::Start { command, until }]
            }
            Mode::Skip => Vec::from_iter(flag_check(&command)),
            Mode::Bed => {
                let check = flag_check(&command);
                check.into_iter().chain([Step::Bed(command)]).collect()
            }
        }
    }
}

/// Our programs reject unknown subcommands and flags before they reach `--help`, and execute nothing.
fn flag_check(command: &str) -> Option<Step> {
    if !command.starts_with("trireme ") && !command.starts_with("trireme-chaos ") {
        return None;
    }
    let mut is_quoted = false;
    let ends_arguments = |character| {
        is_quoted ^= character == '\'';
        !is_quoted && "#|&;<>".contains(character)
    };
    let code = command.split(ends_arguments).next()?.trim_end();
    Some(Step::Run(format!("{code} --help >/dev/null")))
}

/// One command per line, except for continuation lines and here-documents that end with `EOF`.
fn commands(block: &[&str]) -> Vec<String> {
    let (mut commands, mut lines) = (Vec::new(), block.iter());
    while let Some(first) = lines.next() {
        let mut command = first.to_string();
        let has_document = first.contains("<<") && first.contains("EOF");
        while command.ends_with('\\') || (has_document && !command.ends_with("\nEOF")) {
            let Some(line) = lines.next() else { break };
            command = format!("{command}\n{line}");
        }
        if !command.is_empty() && !command.starts_with('#') {
            commands.push(command);
        }
    }
    commands
}

#[test]
fn unmarked_blocks_are_run() {
    let page = "- item\n  ```sh\n  a \\\n    b\n  c <<EOF\n  d\n  EOF\n  ```\n```yaml\ne: f\n```";
    let expected = ["a \\\n  b", "c <<EOF\nd\nEOF"].map(|command| Step::Run(command.into()));
    assert_eq!(steps(page).unwrap(), expected);
}

#[test]
fn a_skip_covers_one_block_and_still_checks_flags() {
    let page = "<!-- test: skip, why -->\n```sh\nmake\ntrireme init && reboot  # first\n```\n```sh\nb\n```";
    let expected = ["trireme init --help >/dev/null", "b"].map(|command| Step::Run(command.into()));
    assert_eq!(steps(page).unwrap(), expected);
}

#[test]
fn a_bed_block_has_its_flags_checked_too() {
    let command = "trireme-chaos run --check 'a | b' >log";
    let page = format!("<!-- test: bed -->\n```sh\n{command}\n```");
    let check = "trireme-chaos run --check 'a | b' --help >/dev/null";
    let expected = [Step::Run(check.into()), Step::Bed(command.into())];
    assert_eq!(steps(&page).unwrap(), expected);
}

#[test]
fn markup_that_would_hide_commands_is_rejected() {
    for page in [
        "```bash\na\n```",
        "```\na\n```",
        "```sh\na\n```\n<!-- test: output -->\n```sh\nb\n```",
        "<!-- test: skip -->",
        "<!-- test: skip, -->",
        "<!-- test: skip, for\na reason -->",
    ] {
        assert!(steps(page).is_err(), "{page}");
    }
}

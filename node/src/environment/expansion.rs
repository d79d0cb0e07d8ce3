//! Expansion of `$(NAME)` references in variables, commands and `subPathExpr`.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Container;

use super::{EnvError, MAX_ENVIRONMENT_BYTES};

/// Expands a container's `command` and `args` in place, within a bound on their total size.
pub(crate) fn expand_command(
    container: &mut Container,
    env: &[(String, String)],
) -> Result<(), EnvError> {
    let env: HashMap<_, _> = env.iter().map(|(key, value)| (&**key, &**value)).collect();
    let lists = container.command.iter_mut().chain(&mut container.args);
    let mut bytes = 0;
    for word in lists.flatten() {
        *word = substitute(word, |name| env.get(name).copied());
        bytes += word.len();
        if bytes > MAX_ENVIRONMENT_BYTES {
            return Err(EnvError::CommandTooLarge);
        }
    }
    Ok(())
}

/// Replaces references to the variables in `env`. See [`substitute`].
pub(crate) fn expand(text: &str, env: &[(String, String)]) -> String {
    substitute(text, |name| {
        let variable = env.iter().rfind(|(key, _)| key == name);
        variable.map(|(_, value)| value.as_str())
    })
}

/// Replaces each `$(NAME)` by what `lookup` returns. Unknown names stay, `$$` is a dollar sign, and
/// substituted values are not expanded again.
///
/// Substitution stops once the result is too long for `execve`, which then rejects it.
pub(crate) fn substitute<'v>(
    text: &str,
    mut lookup: impl FnMut(&str) -> Option<&'v str>,
) -> String {
    // Linux's MAX_ARG_STRLEN.
    let max_length = 32 * rustix::param::page_size();
    // Known in advance, so that many unclosed references do not take quadratic time.
    let tail_length = text.len() - text.rfind(')').unwrap_or(0);
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        result.push_str(before);
        let opened = after
            .strip_prefix('(')
            .filter(|_| after.len() > tail_length);
        rest = if let Some((name, after)) = opened.and_then(|one| one.split_once(')')) {
            match lookup(name).filter(|_| result.len() <= max_length) {
                Some(value) => result.push_str(value),
                None => result.extend(["$(", name, ")"]),
            }
            after
        } else {
            result.push('$');
            after.strip_prefix('$').unwrap_or(after)
        };
    }
    result + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_escapes_and_unknown_names() {
        let env = [("A", "1"), ("REF", "$(A)"), ("EMPTY", "")].map(|(k, v)| (k.into(), v.into()));
        for (text, expanded) in [
            ("x$(A)-$(A)$(EMPTY)", "x1-1"),
            ("$(REF)", "$(A)"),
            ("$$(A) $$$(A)", "$(A) $1"),
            ("$(B) $() ${A} $A $", "$(B) $() ${A} $A $"),
            ("$(A$(A))", "$(A$(A))"),
            ("$(A) $(A $$", "1 $(A $"),
            ("$é$(A)", "$é1"),
        ] {
            assert_eq!(expand(text, &env), expanded);
        }
    }

    #[test]
    fn the_result_is_bounded() {
        let env = [("A".into(), "x".repeat(100_000))];
        let mut container = Container {
            command: Some(vec!["$(A)".repeat(10_000)]),
            ..Default::default()
        };
        expand_command(&mut container, &env).unwrap();
        assert!(container.command.as_ref().unwrap()[0].starts_with('x'));
        container.args = Some(vec!["$(A)".into(); 100]);
        assert!(expand_command(&mut container, &env).is_err());
    }
}

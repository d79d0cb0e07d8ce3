//! Expansion of `$(NAME)` references in variables, commands, exec probes and `subPathExpr`.
//!
//! A small spec can refer to a large value many times, so all expansion draws on a [`Budget`].

use std::collections::HashMap;

use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;

use crate::allowance;
use crate::resources::amounts::all_containers;

/// Linux passes no more to a process.
const MAX_BYTES: usize = 6 << 20;

/// The bytes that one container may still use for one purpose.
pub(crate) struct Budget {
    subject: &'static str,
    limit: usize,
    spent: usize,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{subject} is larger than {limit} bytes")]
pub(crate) struct TooLarge {
    subject: &'static str,
    limit: usize,
}

impl Budget {
    /// An equal share of the pod's allowance for each container. `subject` names the purpose in the error.
    pub(crate) fn new(pod: &Pod, subject: &'static str) -> Self {
        let ephemeral = pod.pod_spec().ephemeral_containers.iter().flatten();
        let containers = all_containers(pod).count() + ephemeral.count();
        Self {
            subject,
            limit: MAX_BYTES.min(allowance::bytes(pod) / containers.max(1)),
            spent: 0,
        }
    }

    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), TooLarge> {
        self.spent = self.spent.saturating_add(bytes);
        let Self {
            subject,
            limit,
            spent,
        } = *self;
        match spent > limit {
            true => Err(TooLarge { subject, limit }),
            false => Ok(()),
        }
    }

    /// Expands the words of a command in place. The last variable of a name counts.
    pub(crate) fn expand_command<'w>(
        &mut self,
        words: impl IntoIterator<Item = &'w mut String>,
        env: &[(String, String)],
    ) -> Result<(), TooLarge> {
        let env = by_name(env);
        for word in words {
            *word = self.expand(word, |name| env.get(name).copied())?;
        }
        Ok(())
    }

    /// Replaces each `$(NAME)` by what `lookup` returns. Unknown names stay, `$$` is a dollar sign, and
    /// substituted values are not expanded again. Only those values are spent: the rest is in the spec already.
    pub(crate) fn expand<'v>(
        &mut self,
        text: &str,
        mut lookup: impl FnMut(&str) -> Option<&'v str>,
    ) -> Result<String, TooLarge> {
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
                match lookup(name) {
                    Some(value) => {
                        self.spend(value.len())?;
                        result.push_str(value);
                    }
                    None => result.extend(["$(", name, ")"]),
                }
                after
            } else {
                result.push('$');
                after.strip_prefix('$').unwrap_or(after)
            };
        }
        Ok(result + rest)
    }
}

pub(crate) fn by_name(env: &[(String, String)]) -> HashMap<&str, &str> {
    env.iter().map(|(key, value)| (&**key, &**value)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::{container, pod};

    fn budget(containers: usize) -> Budget {
        let spec = json!({
            "containers": vec![container("c", json!({}), json!({})); containers],
            "resources": { "limits": { "memory": "32Mi" } },
        });
        Budget::new(&pod("p", spec), "it")
    }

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
            let mut words = [text.to_string()];
            budget(1).expand_command(&mut words, &env).unwrap();
            assert_eq!(words, [expanded]);
        }
    }

    #[test]
    fn all_words_together_get_the_containers_share_of_the_pod() {
        let env = [("A".into(), "x".repeat(1 << 16))];
        for (containers, references) in [(1, 96), (256, 2)] {
            let expand =
                |mut words: Vec<String>| budget(containers).expand_command(&mut words, &env);
            assert_eq!(expand(vec!["$(A)".into(); references]), Ok(()));
            assert!(expand(vec!["$(A)".into(); references + 1]).is_err());
            assert!(expand(vec!["$(A)".repeat(references + 1)]).is_err());
        }
    }
}

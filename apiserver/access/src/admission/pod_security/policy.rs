//! What a namespace's labels say of its pods.

use std::fmt;

use api::field::FieldError;
use apiserver_strategies::validation::At;

const PREFIX: &str = "pod-security.kubernetes.io/";
/// The label with the Pod Security level that a namespace enforces.
pub const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// How strict it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

/// The version of Kubernetes whose rules count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Version {
    #[default]
    Latest,
    Minor(u32),
}

/// A level as of a version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) level: Level,
    pub(super) version: Version,
}

impl Level {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        match text {
            "privileged" => Ok(Self::Privileged),
            "baseline" => Ok(Self::Baseline),
            "restricted" => Ok(Self::Restricted),
            _ => Err("must be one of privileged, baseline, restricted"),
        }
    }
}

impl Version {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        version(text).ok_or(r#"must be "latest" or "v1.x""#)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        })?;
        match self.version {
            Version::Latest => out.write_str(":latest"),
            Version::Minor(minor) => write!(out, ":v1.{minor}"),
        }
    }
}

/// What holds in a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Policy {
    pub(super) enforce: Rule,
    pub(super) audit: Rule,
    pub(super) warn: Rule,
}

impl Policy {
    /// A namespace's policy, and what is wrong with its labels.
    pub(super) fn of(namespace: At<'_>, defaults: Self) -> (Self, Vec<FieldError>) {
        let mut labels = Labels::of(namespace);
        let (enforce, has_enforced) = labels.rule("enforce", defaults.enforce, Level::Restricted);
        let (audit, _) = labels.rule("audit", defaults.audit, Level::Privileged);
        let (mut warn, _) = labels.rule("warn", defaults.warn, Level::Privileged);
        // Nobody says what to warn of: of what is forbidden.
        let has = |suffix| labels.find("warn", suffix).is_some();
        if has_enforced && !has("") && enforce.level > warn.level {
            warn.level = enforce.level;
            if !has("-version") {
                warn.version = enforce.version;
            }
        }
        let policy = Self {
            enforce,
            audit,
            warn,
        };
        (policy, labels.errors)
    }

    /// Whether both have the same effect: the version of a privileged rule has none.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.restricting().eq(other.restricting())
    }

    /// The restricting rules that a namespace's labels set, as `MODE=RULE`.
    pub(super) fn labelled(&self, namespace: At<'_>) -> Vec<String> {
        let labels = Labels::of(namespace);
        let has_label =
            |mode: &str| labels.find(mode, "").is_some() || labels.find(mode, "-version").is_some();
        let rules = self.restricting().filter(|(mode, _)| has_label(mode));
        rules.map(|(mode, rule)| format!("{mode}={rule}")).collect()
    }

    fn restricting(&self) -> impl Iterator<Item = (&'static str, Rule)> {
        let rules = [
            ("enforce", self.enforce),
            ("audit", self.audit),
            ("warn", self.warn),
        ];
        rules
            .into_iter()
            .filter(|(_, rule)| rule.level != Level::Privileged)
    }

    /// Everything is allowed without a word.
    pub(super) fn is_privileged(&self) -> bool {
        self.restricting().next().is_none()
    }
}

struct Labels<'d> {
    labels: At<'d>,
    errors: Vec<FieldError>,
}

impl<'d> Labels<'d> {
    fn of(namespace: At<'d>) -> Self {
        Self {
            labels: namespace.path(&["metadata", "labels"]),
            errors: Vec::new(),
        }
    }

    fn find(&self, mode: &str, suffix: &str) -> Option<At<'d>> {
        let rest = |key: &'d str| key.strip_prefix(PREFIX)?.strip_prefix(mode);
        self.labels
            .items()
            .find(|at| rest(at.key()) == Some(suffix))
    }

    /// The rule of a mode, and whether its level is told; `failed` is the level of a label that cannot
    /// be read.
    fn rule(&mut self, mode: &str, default: Rule, failed: Level) -> (Rule, bool) {
        let mut rule = default;
        let mut is_told = false;
        if let Some(label) = self.find(mode, "") {
            let level = Level::parse(label.str()).inspect_err(|why| self.complain(label, why));
            is_told = level.is_ok();
            rule.level = level.unwrap_or(failed);
        }
        if let Some(label) = self.find(mode, "-version") {
            let version = Version::parse(label.str()).inspect_err(|why| self.complain(label, why));
            rule.version = version.unwrap_or(Version::Latest);
        }
        (rule, is_told)
    }

    fn complain(&mut self, label: At<'_>, why: &str) {
        let field = format!("metadata.labels[{}]", label.key());
        self.errors
            .push(FieldError::invalid(field, label.str(), why));
    }
}

fn version(text: &str) -> Option<Version> {
    if text == "latest" {
        return Some(Version::Latest);
    }
    let minor = text.strip_prefix("v1.")?;
    let is_plain = minor == "0" || !minor.starts_with('0');
    let is_number = minor.bytes().all(|byte| byte.is_ascii_digit());
    (is_plain && is_number).then(|| minor.parse().ok().map(Version::Minor))?
}

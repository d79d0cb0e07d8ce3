//! How the masters' settings differ, by their last reports.

use std::collections::{BTreeMap, BTreeSet};

use deploy::master::change::Setting;

use super::{Board, Report};

impl Board {
    /// A line for each difference, and for each master whose settings are unknown, unusable or not in effect.
    pub fn warnings(&self) -> Vec<String> {
        let mut lines = self.differences();
        if let Some(change) = &self.record.change {
            let keys = Vec::from_iter(change.keys.iter().cloned()).join(", ");
            lines.push(format!("a change of {keys} is in progress"));
        }
        for (master, report) in self.masters() {
            lines.extend(
                self.state(report)
                    .map(|state| format!("{} {state}", master.name)),
            );
        }
        lines
    }

    fn state(&self, report: Option<&Report>) -> Option<String> {
        let Some(report) = report else {
            return Some(
                "has not reported its settings: it is starting, or runs an earlier release".into(),
            );
        };
        let missed = self.record.between(report.applied, self.record.version());
        Some(match (&report.problem, report.candidate) {
            (Some(problem), _) => format!("has a problem with its settings: {problem}"),
            (_, Some(version)) if version == self.record.target() => return None,
            _ if !missed.is_empty() => format!(
                "lacks the change of {}: it catches up when it runs and the quorum can spare it",
                Vec::from_iter(missed.into_keys()).join(", ")
            ),
            (_, Some(_)) => {
                "runs a change that failed: it restarts when the quorum can spare it".into()
            }
            _ if report.needing_restart.is_empty() => return None,
            _ => format!(
                "needs a restart to use the edited {}",
                report.needing_restart.join(", ")
            ),
        })
    }

    fn differences(&self) -> Vec<String> {
        let secret = self.difference("the backup secret", |report| {
            (!report.secret_id.is_empty()).then(|| format!("ID {}", report.secret_id))
        });
        let shown = |setting: &Setting| match &setting.digest {
            // Digests under different secrets cannot be compared.
            Some(_) if secret.is_some() => "a file".into(),
            _ => setting.to_string(),
        };
        // A master of another release may lack a setting, or have another default.
        let settings = self.reports.values().flat_map(|report| &report.settings);
        let keys = BTreeSet::from_iter(settings.filter(|(_, one)| one.is_set).map(|(key, _)| key));
        let of_key =
            |key: &String| self.difference(key, |report| report.settings.get(key).map(shown));
        let mut differences = Vec::from_iter(keys.into_iter().filter_map(of_key));
        differences.extend(secret);
        differences
    }

    fn difference(&self, key: &str, value: impl Fn(&Report) -> Option<String>) -> Option<String> {
        let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (master, report) in self.masters() {
            if let Some(value) = report.and_then(&value) {
                values.entry(value).or_default().push(master.name.clone());
            }
        }
        let groups = values
            .iter()
            .map(|(value, names)| format!("{value} on {}", names.join(", ")));
        (values.len() > 1).then(|| {
            format!(
                "masters differ in {key}: {}",
                Vec::from_iter(groups).join("; ")
            )
        })
    }
}

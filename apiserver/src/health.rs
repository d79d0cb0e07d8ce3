//! `/healthz`, `/livez` and `/readyz`: their responses. `checks` has the checks, and `shared_faults` decides which
//! failures leave the server in service.

mod checks;
mod shared_faults;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use apiserver_protocol::request::Query;
use apiserver_protocol::respond::{Reply, text_reply};

use self::checks::{Probe, State};
pub use self::shared_faults::has_started;
pub(crate) use self::shared_faults::reported_faults;
use crate::instance::Api;

/// Answers the paths of health; none for others.
pub async fn answer(api: &Api, path: &str, query: &Query) -> Option<Reply> {
    let (kind, check) = match path.strip_prefix('/')?.split_once('/') {
        Some((_, "")) => return None,
        Some((kind, check)) => (kind, check),
        None => (path.strip_prefix('/')?, ""),
    };
    let probe = Probe::ALL.into_iter().find(|probe| probe.name() == kind)?;
    let checks = probe.checks(api);
    let mut observer = Observer {
        api,
        probe,
        seen: Vec::new(),
    };
    if !check.is_empty() {
        let (name, state) = checks.iter().find(|(name, _)| *name == check)?;
        return Some(match observer.observe(name, *state).await {
            Ok(()) => text_reply(200, "ok".to_string()),
            Err(why) => text_reply(500, format!("internal server error: {why}\n")),
        });
    }
    let mut excluded: BTreeSet<&str> = query.all("exclude").collect();
    let (mut lines, mut is_well) = (String::new(), true);
    for (name, state) in checks {
        if excluded.remove(name) {
            lines.push_str(&format!("[+]{name} excluded: ok\n"));
            continue;
        }
        let outcome = observer.observe(name, state).await;
        is_well &= outcome.is_ok();
        lines.push_str(&match outcome {
            Ok(()) => format!("[+]{name} ok\n"),
            Err(why) if state.has_public_reason() => format!("[-]{name} failed: {why}\n"),
            Err(_) => format!("[-]{name} failed: reason withheld\n"),
        });
    }
    if !is_well && probe != Probe::Liveness && shared_faults::are_tolerated(api, observer.failing())
    {
        is_well = true;
        lines.push_str(
            "warn: staying in service, since no other API server is known to be healthier\n",
        );
    }
    if is_well && query.get("verbose").is_none() {
        return Some(text_reply(200, "ok".to_string()));
    }
    if !excluded.is_empty() {
        let unknown: Vec<String> = excluded.iter().map(|name| format!("{name:?}")).collect();
        let unknown = unknown.join(",");
        lines.push_str(&format!(
            "warn: some health checks cannot be excluded: no matches for {unknown}\n"
        ));
    }
    if probe == Probe::Readiness {
        lines.extend(
            checks::warnings(api)
                .iter()
                .map(|text| format!("warn: {text}\n")),
        );
    }
    Some(match is_well {
        true => text_reply(200, format!("{lines}{kind} check passed\n")),
        false => text_reply(500, format!("{lines}{kind} check failed\n")),
    })
}

/// All paths of health.
pub fn paths(api: &Api) -> impl Iterator<Item = String> {
    Probe::ALL.into_iter().flat_map(move |probe| {
        let kind = probe.name();
        let parts = probe.checks(api).into_iter();
        let parts = parts.map(move |(check, _)| format!("/{kind}/{check}"));
        std::iter::once(format!("/{kind}")).chain(parts)
    })
}

/// Runs the checks of one request. Each state is observed once, since the store may be slow to answer.
struct Observer<'a> {
    api: &'a Api,
    probe: Probe,
    seen: Vec<(State, Result<(), String>)>,
}

impl Observer<'_> {
    fn failing(&self) -> impl Iterator<Item = State> {
        let failed = self.seen.iter().filter(|(_, outcome)| outcome.is_err());
        failed.map(|(state, _)| *state)
    }

    async fn observe(&mut self, check: &str, state: State) -> Result<(), String> {
        let known = self.seen.iter().find(|(seen, _)| *seen == state);
        let outcome = match known {
            Some((_, outcome)) => outcome.clone(),
            None => {
                let outcome = state.observe(self.api, self.probe).await;
                self.seen.push((state, outcome.clone()));
                outcome
            }
        };
        let status = if outcome.is_ok() { "success" } else { "error" };
        let (metrics, kind) = (&self.api.metrics, self.probe.name());
        metrics
            .health
            .of(&[check, kind])
            .set(outcome.is_ok().into());
        metrics.healths.of(&[check, status, kind]).inc();
        outcome
    }
}

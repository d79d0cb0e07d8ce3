//! `/healthz`, `/livez` and `/readyz`: what works, and what does not.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::instance::Api;
use crate::request::Query;
use crate::respond::Reply;
use crate::respond::text_reply;

/// How long the store may take to answer.
const STORE_PATIENCE: Duration = Duration::from_secs(2);

/// What is looked at; the first two also say whether the process lives.
const CHECKS: [&str; 7] = [
    "ping",
    "log",
    "etcd",
    PLUGINS,
    "watch-cache",
    BOOTSTRAP,
    "shutdown",
];
/// Where something is encrypted at rest: the plugins that guard its keys.
const PLUGINS: &str = "kms-providers";
/// As upstream calls it.
const BOOTSTRAP: &str = "poststarthook/rbac/bootstrap-roles";
const ALIVE: &[&str] = &["ping", "log"];

/// Answers the paths of health; none for others.
pub async fn answer(api: &Api, path: &str, query: &Query) -> Option<Reply> {
    let (kind, check) = match path.strip_prefix('/')?.split_once('/') {
        Some((_, "")) => return None,
        Some((kind, check)) => (kind, check),
        None => (path.strip_prefix('/')?, ""),
    };
    let checks = checks(api, kind);
    if checks.is_empty() {
        return None;
    }
    if !check.is_empty() {
        let found = checks.iter().find(|known| **known == check)?;
        return Some(match observe(api, kind, found).await {
            Ok(()) => text_reply(200, "ok".to_string()),
            Err(why) => text_reply(500, format!("internal server error: {why}\n")),
        });
    }
    let excluded: BTreeSet<&str> = query.all("exclude").collect();
    let (mut lines, mut is_well) = (String::new(), true);
    for name in &checks {
        if excluded.contains(name) {
            lines.push_str(&format!("[+]{name} excluded: ok\n"));
            continue;
        }
        match observe(api, kind, name).await {
            Ok(()) => lines.push_str(&format!("[+]{name} ok\n")),
            Err(_) => {
                is_well = false;
                lines.push_str(&format!("[-]{name} failed: reason withheld\n"));
            }
        }
    }
    let unknown = excluded.iter().filter(|name| !checks.contains(name));
    let unknown: Vec<String> = unknown.map(|name| format!("{name:?}")).collect();
    if !unknown.is_empty() {
        let unknown = unknown.join(", ");
        lines.push_str(&format!(
            "warn: some health checks cannot be excluded: no matches for {unknown}\n"
        ));
    }
    Some(match (is_well, query.get("verbose").is_some()) {
        (true, false) => text_reply(200, "ok".to_string()),
        (true, true) => text_reply(200, format!("{lines}{kind} check passed\n")),
        (false, _) => text_reply(500, format!("{lines}{kind} check failed\n")),
    })
}

/// All paths of health.
pub fn paths(api: &Api) -> impl Iterator<Item = String> {
    let kinds = ["healthz", "livez", "readyz"];
    kinds.into_iter().flat_map(move |kind| {
        let whole = format!("/{kind}");
        let parts = checks(api, kind).into_iter();
        std::iter::once(whole).chain(parts.map(move |check| format!("/{kind}/{check}")))
    })
}

/// What is looked at for one of the paths; nothing for others.
fn checks(api: &Api, kind: &str) -> Vec<&'static str> {
    let all: &[&str] = match kind {
        "healthz" | "readyz" => &CHECKS,
        "livez" => ALIVE,
        _ => &[],
    };
    let is_there = |check: &&str| *check != PLUGINS || api.encrypted.is_some();
    all.iter().copied().filter(is_there).collect()
}

/// Looks, and counts what was seen.
async fn observe(api: &Api, kind: &str, check: &str) -> Result<(), String> {
    let seen = look(api, check).await;
    let status = if seen.is_ok() { "success" } else { "error" };
    let metrics = &api.metrics;
    metrics.health.of(&[check, kind]).set(seen.is_ok().into());
    metrics.healths.of(&[check, status, kind]).inc();
    seen
}

async fn look(api: &Api, check: &str) -> Result<(), String> {
    match check {
        "etcd" => {
            let deadline = Instant::now() + STORE_PATIENCE;
            let progress = timeout(STORE_PATIENCE, api.storage.cache.catch_up(deadline)).await;
            match progress {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(format!("{error:?}")),
                Err(_) => Err("the store does not answer".to_string()),
            }
        }
        PLUGINS => match api.encrypted.as_ref().and_then(|one| one.complaint()) {
            Some(why) => Err(why),
            None => Ok(()),
        },
        "watch-cache" if api.storage.cache.applied() == 0 => {
            Err("the watch cache is not filled yet".to_string())
        }
        BOOTSTRAP if !api.is_bootstrapped.load(Ordering::Relaxed) => {
            Err("not finished".to_string())
        }
        "shutdown" if api.is_leaving() => Err("process is shutting down".to_string()),
        _ => Ok(()),
    }
}

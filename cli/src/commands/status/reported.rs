//! The findings that the masters report. A master that cannot be asked has proven nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use apiserver::endpoints::findings::{LOCAL, MAX_AGE, PATH, Page};
use apiserver::instance::INSPECTION_TIMEOUT;
use client::errors;
use diagnosis::status::HIDDEN;
use futures::future::join_all;
use http::Request;
use seams::{Finding, Weight};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{PATIENCE, late};
use crate::base::access::Cluster;
use crate::base::output::chain;
use crate::base::units::size;

const UNKNOWN: &str = "duties-unknown";
/// For callers that poll, or only add the findings to their own output.
pub(super) const RECENT: Duration = Duration::from_secs(5);

/// The pages of the masters, each once, and the findings about those that gave none.
#[derive(Default)]
pub(super) struct Reported {
    pages: Vec<Page>,
    unknown: Vec<Finding>,
}

/// Asks the servers at these URLs. Of one that does not reach the store it gets only the findings that need none.
pub(super) async fn ask(
    cluster: &Cluster,
    servers: &[(&str, bool)],
    max_age: Duration,
) -> Reported {
    let pages = servers.iter().map(async |&(url, reaches_store)| {
        let (max_age, is_local) = (max_age.as_secs(), !reaches_store);
        let path = format!("{PATH}?{MAX_AGE}={max_age}&{LOCAL}={is_local}");
        fetch(cluster, url, &path, INSPECTION_TIMEOUT * 2 + PATIENCE).await
    });
    Reported::new(join_all(pages).await)
}

/// The warnings and faults of the masters that respond soon.
pub(crate) async fn problems(cluster: &Cluster) -> Vec<Finding> {
    let listed = super::masters::listed(cluster).await;
    let urls = BTreeSet::from_iter(listed.iter().chain(cluster.servers()).map(|one| &one.url));
    let path = format!("{PATH}?{MAX_AGE}={}", RECENT.as_secs());
    let pages = join_all(urls.iter().map(|url| fetch(cluster, url, &path, PATIENCE))).await;
    let mut findings = Reported::new(pages.into_iter().filter(Result::is_ok)).findings();
    findings.retain(|one| one.weight > Weight::Note);
    findings
}

async fn fetch(cluster: &Cluster, url: &str, path: &str, limit: Duration) -> Result<Page, Finding> {
    let unknown = |weight: Weight, cause: String| {
        let message = format!("its findings are unknown: {cause}");
        Finding::new(UNKNOWN, weight, message).of(url)
    };
    let asking = async {
        let client = cluster.of_one(url, PATIENCE)?;
        let request = Request::get(path).body(Vec::new())?;
        anyhow::Ok(timeout(limit, client.request(request)).await)
    };
    match asking.await {
        Ok(Ok(Ok(page))) => Ok(page),
        Ok(Ok(Err(error))) if errors::is_forbidden(&error) => Err(Finding::new(
            HIDDEN,
            Weight::Note,
            format!("the masters' own findings are left out: you may not get {PATH}"),
        )),
        Ok(Ok(Err(error))) if errors::is_not_found(&error) => Err(unknown(
            Weight::Note,
            "its release does not report them, so only its backups and the nodes are checked"
                .into(),
        )),
        Ok(Ok(Err(error))) => Err(unknown(Weight::Warning, errors::message(&error))),
        Ok(Err(_)) => Err(unknown(Weight::Warning, late(limit))),
        Err(error) => Err(unknown(Weight::Warning, chain(&error))),
    }
}

impl Reported {
    /// A master may respond at several URLs, such as a load balancer's.
    fn new(responses: impl IntoIterator<Item = Result<Page, Finding>>) -> Self {
        let mut reported = Self::default();
        for response in responses {
            match response {
                Ok(page) => reported.pages.push(page),
                Err(finding) => reported.unknown.push(finding),
            }
        }
        // Of two pages of a master, one may be local.
        let pages = &mut reported.pages;
        pages.sort_by_key(|page| (page.server.clone(), !page.covers_objects));
        pages.dedup_by(|a, b| a.server == b.server);
        reported
    }

    /// Whether the page of any server fulfils the condition.
    pub(super) fn has(&self, condition: impl Fn(&Page) -> bool) -> bool {
        self.pages.iter().any(condition)
    }

    /// All masters find the same about the cluster, and that counts once.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let found = self.pages.iter().flat_map(|page| &page.findings);
        super::findings::distinct(found.chain(&self.unknown).cloned())
    }

    pub(super) const HEAD: [&str; 4] = ["LOAD OF", "MEMORY", "LARGEST RESOURCE", "BUSIEST CLIENT"];

    pub(super) fn rows(&self) -> Vec<Vec<String>> {
        let bytes = |bytes: u64| size(bytes.cast_signed());
        let row = |page: &Page| {
            let load = &page.load;
            let memory = match load.memory_limit_bytes {
                0 => bytes(load.memory_bytes),
                limit => format!("{} of {}", bytes(load.memory_bytes), bytes(limit)),
            };
            let resource = load.resources.first();
            let resource = resource.map(|one| format!("{} ({})", one.name, bytes(one.bytes)));
            let client = load.clients.first();
            let client = client.map(|one| format!("{} ({} requests)", one.user, one.requests));
            let [resource, client] = [resource, client].map(|cell| cell.unwrap_or("-".into()));
            vec![page.server.clone(), memory, resource, client]
        };
        self.pages.iter().map(row).collect()
    }

    /// The load of each master, by its name.
    pub(super) fn document(&self) -> Value {
        let load = |page: &Page| (page.server.clone(), json!(page.load));
        Value::Object(self.pages.iter().map(load).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_counts_once_however_often_it_is_reported() {
        let page = |server: &str| {
            let own = Finding::new("kms", Weight::Warning, "down").of(server);
            let shared = Finding::new("releases", Weight::Warning, "mixed");
            Ok(Page {
                server: server.into(),
                findings: vec![own, shared],
                covers_objects: true,
                covers_records: true,
                load: Default::default(),
            })
        };
        let silent = Err(Finding::new(UNKNOWN, Weight::Warning, "silent"));
        let findings = Reported::new([page("a"), page("b"), silent, page("a")]).findings();
        let texts = Finding::lines(&findings, Weight::Warning);
        assert_eq!(texts, ["a: down", "mixed", "b: down", "silent"]);
    }
}

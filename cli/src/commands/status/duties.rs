//! The findings of the masters' own duties. A master that cannot be asked has proven nothing.

use apiserver::endpoints::duties::{PATH, Page};
use client::errors;
use futures::future::join_all;
use http::Request;
use seams::{Finding, Weight};
use tokio::time::timeout;

use super::{PATIENCE, late};
use crate::base::access::Cluster;
use crate::base::output::chain;

const UNKNOWN: &str = "duties-unknown";

/// The findings of the servers at these URLs.
pub(super) async fn ask(cluster: &Cluster, urls: &[&str]) -> Vec<Finding> {
    merge(join_all(urls.iter().map(|url| fetch(cluster, url))).await)
}

async fn fetch(cluster: &Cluster, url: &str) -> Result<Page, Finding> {
    let unknown = |weight: Weight, cause: String| Finding {
        subject: url.to_owned(),
        ..Finding::new(
            UNKNOWN,
            weight,
            format!("its duties are not checked: {cause}"),
        )
    };
    let asking = async {
        let client = cluster.of_one(url, PATIENCE)?;
        let request = Request::get(PATH).body(Vec::new())?;
        anyhow::Ok(timeout(PATIENCE, client.request(request)).await)
    };
    match asking.await {
        Ok(Ok(Ok(page))) => Ok(page),
        Ok(Ok(Err(error))) if errors::is_forbidden(&error) => {
            Err(unknown(Weight::Note, format!("you may not get {PATH}")))
        }
        Ok(Ok(Err(error))) if errors::is_not_found(&error) => Err(unknown(
            Weight::Note,
            "its release does not report them".into(),
        )),
        Ok(Ok(Err(error))) => Err(unknown(Weight::Warning, errors::message(&error))),
        Ok(Err(_)) => Err(unknown(Weight::Warning, late(PATIENCE))),
        Err(error) => Err(unknown(Weight::Warning, chain(&error))),
    }
}

/// A master may respond at several URLs, such as a load balancer's.
fn merge(responses: Vec<Result<Page, Finding>>) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for response in responses {
        for finding in response.map_or_else(|unknown| vec![unknown], of_page) {
            let is_same =
                |one: &Finding| one.code == finding.code && one.subject == finding.subject;
            if !findings.iter().any(is_same) {
                findings.push(finding);
            }
        }
    }
    findings
}

fn of_page(Page { server, duties }: Page) -> Vec<Finding> {
    let findings = duties.into_iter().filter_map(|duty| duty.finding);
    let with_subject = |finding| Finding {
        subject: server.clone(),
        ..finding
    };
    findings.map(with_subject).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_finding_of_a_master_counts_once() {
        let page = |server: &str| {
            let finding = Finding::new("kms", Weight::Warning, "down");
            let duties = json!([
                {"code": "keys", "weight": "warning", "secondsSinceSuccess": 1, "finding": null},
                {"code": "kms", "weight": "warning", "secondsSinceSuccess": null, "finding": finding},
            ]);
            Ok(serde_json::from_value(json!({"server": server, "duties": duties})).unwrap())
        };
        let silent = Err(Finding::new(UNKNOWN, Weight::Warning, "silent"));
        let findings = merge(vec![page("a"), page("b"), silent, page("a")]);
        let texts = Vec::from_iter(findings.iter().map(Finding::text));
        assert_eq!(texts, ["a: down", "b: down", "silent"]);
    }
}

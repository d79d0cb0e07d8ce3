//! Why a pod is pending. The scheduler's own plugins are run here, on the objects that the API holds now.

use anyhow::{Context, Result, anyhow};
use client::{clock, errors};
use scheduler::config::Config;
use scheduler::explain::{Explanation, NodeVerdict, live};
use seams::Clock;
use serde_json::{Value, json};
use terminal::{printable, table};

pub(super) async fn explain(
    client: &kube::Client,
    clock: &dyn Clock,
    config: &Config,
    namespace: &str,
    name: &str,
) -> Result<Explanation> {
    let now = clock::now(clock);
    let answer = live(client, config, namespace, name, now).await;
    let answer = answer.map_err(|error| anyhow!(errors::message(&error)));
    let answer = answer.context("cannot list the objects that scheduling depends on")?;
    answer.with_context(|| format!("pods {name:?} not found"))
}

const HEAD: [&str; 4] = ["NODE", "VERDICT", "PLUGIN", "REASON"];

pub(super) fn text(explanation: &Explanation) -> String {
    let (pod, scheduler) = (&explanation.pod, &explanation.scheduler);
    let state = match &explanation.bound_to {
        Some(node) => format!("is bound to {node}; if it were pending:"),
        None => "is pending:".to_string(),
    };
    let mut parts = vec![
        printable(&format!("pod {pod} (scheduler {scheduler}) {state}")),
        printable(&explanation.summary),
    ];
    let rows: Vec<_> = explanation.nodes.iter().flat_map(rows).collect();
    if !rows.is_empty() {
        parts.push(format!("\n{}", table(&HEAD, &rows)));
    }
    let told = explanation.told.as_ref();
    if let Some(told) = told.filter(|told| !told.is_empty() && **told != explanation.summary) {
        parts.push(format!(
            "\nIts PodScheduled condition says:\n{}",
            printable(told)
        ));
    }
    parts.join("\n")
}

/// A row for every plugin that says no, or one with the scores.
fn rows(verdict: &NodeVerdict) -> Vec<Vec<String>> {
    let row = |verdict: &NodeVerdict, word: &str, plugin: &str, why: &str| {
        vec![verdict.node.clone(), word.into(), plugin.into(), why.into()]
    };
    if verdict.rejections.is_empty() {
        let scores = verdict.scores.iter();
        let scores = scores.map(|(plugin, score)| format!("{plugin} {score}"));
        let scores = scores.collect::<Vec<_>>().join(", ");
        let why = format!("score {}: {scores}", verdict.total());
        return vec![row(verdict, "fits", "", &why)];
    }
    let rejections = verdict.rejections.iter();
    let rows = rejections.map(|(plugin, why)| row(verdict, "does not fit", plugin.name(), why));
    rows.collect()
}

pub(super) fn document(explanation: &Explanation) -> Value {
    let node = |verdict: &NodeVerdict| {
        let rejections = verdict.rejections.iter();
        let rejections =
            rejections.map(|(plugin, why)| json!({"plugin": plugin.name(), "reason": why}));
        let scores = verdict.scores.iter();
        let scores = scores.map(|(plugin, score)| (plugin.name().to_string(), json!(score)));
        json!({
            "node": verdict.node,
            "fits": verdict.rejections.is_empty(),
            "rejections": rejections.collect::<Vec<_>>(),
            "score": verdict.total(),
            "scores": scores.collect::<serde_json::Map<_, _>>(),
        })
    };
    json!({
        "pod": explanation.pod,
        "scheduler": explanation.scheduler,
        "boundTo": explanation.bound_to,
        "summary": explanation.summary,
        "overall": explanation.overall,
        "condition": explanation.told,
        "nodes": explanation.nodes.iter().map(node).collect::<Vec<_>>(),
    })
}

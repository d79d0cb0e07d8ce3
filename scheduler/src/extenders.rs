//! Extenders: services that have a say in where pods go, asked by HTTP in the words of
//! `k8s.io/kube-scheduler/extender/v1`.
//!
//! Deciding stays a function: the cycle tells which nodes it would have judged, and runs again with
//! what was [`Said`]. The loop waits meanwhile, as upstream's does. Who carries requests, with which
//! certificates, is for the process to say: [`Post`].

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use client::remote::Source;
use client::{Informer, Informers};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1 as core;
use serde::Serialize;
use serde_json::{Value, json};

use crate::framework::{MAX_SCORE, Plugin, Reasons, Rejection};
use crate::intern::FxMap;
use crate::preemption::Eviction;
use crate::views::Pod;

/// The best score that an extender gives.
const PRIORITY_MAX: i64 = 10;

/// An extender, as it is configured. A verb that is empty is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extender {
    /// Where it is; verbs are appended.
    pub url: String,
    /// Takes nodes out.
    pub filter: String,
    /// Takes candidates for preemption out.
    pub preempt: String,
    /// Rates nodes.
    pub prioritize: String,
    /// What a rating counts.
    pub weight: i64,
    /// Binds pods.
    pub bind: String,
    /// For one call.
    pub timeout: Duration,
    /// Its certificate is trusted whatever it is.
    pub is_insecure: bool,
    /// The name in its certificate, if it is not that of the URL.
    pub server_name: Option<String>,
    /// Authorities of its certificate, in PEM.
    pub ca: Option<Source>,
    /// Certificate and key to show, in PEM.
    pub certificate: Option<(Source, Source)>,
    /// It wants names alone, for it knows nodes and pods by itself.
    pub knows_nodes: bool,
    /// It is asked of pods that want one of these; of all if there are none.
    pub resources: HashSet<String>,
    /// Pods are scheduled without it if it fails.
    pub is_ignorable: bool,
}

type Carry = dyn Fn(String, String) -> BoxFuture<'static, Result<String, String>> + Send + Sync;

/// Sends a JSON text to a URL, once, and yields the body of an answer with status 200.
#[derive(Clone)]
pub struct Post(Arc<Carry>);

impl Post {
    /// From what does it.
    pub fn new<F>(carry: impl Fn(String, String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, String>> + Send + 'static,
    {
        Post(Arc::new(move |url, body| carry(url, body).boxed()))
    }
}

/// What extenders said of nodes: what they are worth, or why not.
#[derive(Debug, Default)]
pub(crate) struct Said(FxMap<u32, Result<i64, Rejection>>);

impl Said {
    /// Of a node; None if nobody was asked yet.
    pub(crate) fn of(&self, node: u32) -> Option<&Result<i64, Rejection>> {
        self.0.get(&node)
    }
}

/// Whom a scheduler asks. They get whole objects, of which the scheduler itself keeps only parts.
#[derive(Clone)]
pub(crate) struct Extenders {
    all: Arc<[(Extender, Post)]>,
    pods: Informer<core::Pod>,
    nodes: Informer<core::Node>,
    /// The same pods as the scheduler has them.
    known: Informer<Pod>,
}

impl Extenders {
    /// Those that may be ignored come last.
    pub(crate) fn new(
        mut all: Vec<(Extender, Post)>,
        informers: &Informers,
        known: &Informer<Pod>,
    ) -> Self {
        all.sort_by_key(|(extender, _)| extender.is_ignorable);
        Extenders {
            all: all.into(),
            pods: informers.of(),
            nodes: informers.of(),
            known: known.clone(),
        }
    }

    /// Whether anybody has a say about nodes for a pod. Fails for one that is not known here yet: it is to be
    /// tried again, or nobody could be asked who makes way for it.
    pub(crate) fn concerns(&self, pod: &Pod) -> Result<bool, String> {
        let pod = self.pod(pod)?;
        let mut interested = self.interested(&pod);
        Ok(interested.any(|(one, _)| !one.filter.is_empty() || !one.prioritize.is_empty()))
    }

    fn pod(&self, pod: &Pod) -> Result<Arc<core::Pod>, String> {
        let found = self.pods.get(pod.namespace(), pod.name());
        let found = found.filter(|found| found.metadata.uid.as_deref() == Some(pod.uid()));
        found.ok_or_else(|| format!("pod {:?} not found", pod.name()))
    }

    fn interested(&self, pod: &core::Pod) -> impl Iterator<Item = &(Extender, Post)> {
        let wanted = wanted(pod);
        let is_interested = move |extender: &Extender| {
            let resources = &extender.resources;
            resources.is_empty() || wanted.iter().any(|one| resources.contains(one))
        };
        self.all.iter().filter(move |(one, _)| is_interested(one))
    }

    /// Asks about nodes, and notes what is said.
    pub(crate) async fn ask(
        &self,
        pod: &Pod,
        nodes: Vec<(u32, String)>,
        said: &mut Said,
    ) -> Result<(), String> {
        let pod = self.pod(pod)?;
        let mut left: Vec<&str> = nodes.iter().map(|(_, name)| &**name).collect();
        let mut refused = HashMap::new();
        for (extender, post) in self.interested(&pod) {
            if extender.filter.is_empty() || left.is_empty() {
                continue;
            }
            let args = self.args(extender, &pod, &left);
            let answer = extender.call(post, &extender.filter, &args).await;
            match answer.and_then(|answer| extender.filtered(&answer, &left)) {
                Ok((kept, failed)) => {
                    left.retain(|name| kept.contains(*name));
                    refused.extend(failed);
                }
                Err(error) => extender.pardon(error)?,
            }
        }
        let scores = match left.len() {
            // There is nothing to choose.
            0 | 1 => HashMap::new(),
            _ => self.scores(&pod, &left).await,
        };
        for (id, name) in &nodes {
            let word = match left.contains(&&**name) {
                true => Ok(scores.get(name).copied().unwrap_or(0)),
                false => Err(refused.remove(name).unwrap_or_else(unexplained)),
            };
            said.0.insert(*id, word);
        }
        Ok(())
    }

    /// The weighted sum of all ratings by node. Who fails to rate says nothing.
    async fn scores(&self, pod: &core::Pod, nodes: &[&str]) -> HashMap<String, i64> {
        let raters = self
            .interested(pod)
            .filter(|(one, _)| !one.prioritize.is_empty());
        let ratings = raters.map(|(extender, post)| async move {
            let args = self.args(extender, pod, nodes);
            let answer = extender.call(post, &extender.prioritize, &args).await;
            (extender, answer)
        });
        let mut scores = HashMap::new();
        for (extender, answer) in join_all(ratings).await {
            let ratings = match &answer {
                Ok(answer) => answer.as_array().map_or(&[][..], Vec::as_slice),
                Err(error) => {
                    tracing::warn!(%error, "an extender's prioritize call failed");
                    &[]
                }
            };
            for rating in ratings {
                let host = field(rating, "Host").as_str().unwrap_or_default();
                let score = field(rating, "Score").as_i64().unwrap_or(0);
                let score = score
                    .saturating_mul(extender.weight)
                    .saturating_mul(MAX_SCORE / PRIORITY_MAX);
                let total = scores.entry(host.to_string()).or_insert(0_i64);
                *total = total.saturating_add(score);
            }
        }
        scores
    }

    fn args(&self, extender: &Extender, pod: &core::Pod, nodes: &[&str]) -> Value {
        if extender.knows_nodes {
            return json!({"Pod": value(pod), "Nodes": null, "NodeNames": nodes});
        }
        let nodes = nodes.iter().filter_map(|name| self.nodes.get("", name));
        let items: Vec<_> = nodes.map(|node| value(&*node)).collect();
        json!({"Pod": value(pod), "Nodes": {"metadata": {}, "items": items}, "NodeNames": null})
    }

    /// Which of the candidates for preemption remain, with the victims that extenders say.
    pub(crate) async fn preempt(
        &self,
        pod: &Pod,
        mut candidates: Vec<Eviction>,
    ) -> Result<Vec<Eviction>, String> {
        let pod = self.pod(pod)?;
        for (extender, post) in self.interested(&pod) {
            if extender.preempt.is_empty() || candidates.is_empty() {
                continue;
            }
            let by_node = |victims: &dyn Fn(&Pod) -> Value| -> BTreeMap<_, _> {
                let of = |one: &Eviction| {
                    let pods: Vec<_> = one.victims.iter().map(|pod| victims(pod)).collect();
                    json!({"Pods": pods, "NumPDBViolations": one.violations})
                };
                let all = candidates.iter();
                all.map(|one| (one.node.clone(), of(one))).collect()
            };
            let args = match extender.knows_nodes {
                true => {
                    let victims = by_node(&|pod| json!({"UID": pod.uid()}));
                    json!({"Pod": value(&*pod), "NodeNameToVictims": null, "NodeNameToMetaVictims": victims})
                }
                false => {
                    let whole = |pod: &Pod| self.pod(pod).map_or(Value::Null, |pod| value(&*pod));
                    let victims = by_node(&whole);
                    json!({"Pod": value(&*pod), "NodeNameToVictims": victims, "NodeNameToMetaVictims": null})
                }
            };
            let answer = extender.call(post, &extender.preempt, &args).await;
            match answer.and_then(|answer| self.spared(extender, &answer)) {
                Ok(left) => candidates = left,
                Err(error) => extender.pardon(error)?,
            }
        }
        Ok(candidates)
    }

    /// The candidates that an answer names, with its victims: any pods of the node.
    fn spared(&self, extender: &Extender, answer: &Value) -> Result<Vec<Eviction>, String> {
        let known = self.known.list();
        let mut left = Vec::new();
        let nodes = field(answer, "NodeNameToMetaVictims").as_object();
        for (node, said) in nodes.into_iter().flatten() {
            let pods = field(said, "Pods").as_array().into_iter().flatten();
            let victim = |pod: &Value| {
                let uid = field(pod, "UID").as_str().unwrap_or_default();
                let mut all = known.iter();
                let found = all.find(|pod| pod.uid() == uid && pod.node_name == *node);
                found.map(Arc::clone).ok_or_else(|| {
                    format!(
                        "extender: {} claims to preempt pod (UID: {uid}) on node: {node}, but the pod is not found on that node",
                        extender.url
                    )
                })
            };
            let victims = pods.map(victim).collect::<Result<Vec<_>, _>>()?;
            if victims.is_empty() {
                extender.pardon(format!("expected at least one victim pod on node {node:?}"))?;
                continue;
            }
            let violations = field(said, "NumPDBViolations").as_u64().unwrap_or(0);
            left.push(Eviction {
                node: node.clone(),
                victims,
                violations: usize::try_from(violations).unwrap_or(usize::MAX),
            });
        }
        Ok(left)
    }

    /// Has a pod bound by the extender that does so; None if none does.
    pub(crate) async fn bind(&self, pod: &Pod, node: &str) -> Option<Result<(), String>> {
        if self.all.iter().all(|(one, _)| one.bind.is_empty()) {
            return None;
        }
        let whole = match self.pod(pod) {
            Ok(whole) => whole,
            Err(error) => return Some(Err(error)),
        };
        let mut interested = self.interested(&whole);
        let (extender, post) = interested.find(|(one, _)| !one.bind.is_empty())?;
        let args = json!({"PodName": pod.name(), "PodNamespace": pod.namespace(),
            "PodUID": pod.uid(), "Node": node});
        let answer = extender.call(post, &extender.bind, &args).await;
        match answer.and_then(|answer| error_of(&answer)) {
            Err(error) if extender.is_ignorable => {
                tracing::warn!(%error, "an extender's bind call failed");
                None
            }
            outcome => Some(outcome),
        }
    }
}

type Failed = HashMap<String, Rejection>;

impl Extender {
    async fn call(&self, Post(carry): &Post, verb: &str, args: &Value) -> Result<Value, String> {
        let url = format!("{}/{verb}", self.url.trim_end_matches('/'));
        let answer = carry(url, args.to_string()).await?;
        serde_json::from_str(&answer).map_err(|error| format!("{}: {error}", self.url))
    }

    /// An error counts unless the extender may be ignored.
    fn pardon(&self, error: String) -> Result<(), String> {
        if !self.is_ignorable {
            return Err(error);
        }
        tracing::warn!(%error, "skipping an ignorable extender that failed");
        Ok(())
    }

    /// Which nodes remain, and why others do not.
    fn filtered(
        &self,
        answer: &Value,
        asked: &[&str],
    ) -> Result<(HashSet<String>, Failed), String> {
        error_of(answer)?;
        let name = |value: &Value| value.as_str().map(str::to_string);
        let kept: HashSet<String> = match field(answer, "NodeNames") {
            Value::Array(names) if self.knows_nodes => names.iter().filter_map(name).collect(),
            _ => {
                let nodes = field(field(answer, "Nodes"), "items").as_array();
                let names = nodes.into_iter().flatten();
                let names = names.map(|node| &node["metadata"]["name"]);
                names.filter_map(name).collect()
            }
        };
        if let Some(unknown) = kept.iter().find(|name| !asked.contains(&&***name)) {
            return Err(format!(
                "extender {:?} claims a filtered node {unknown:?} which is not found in the input node list",
                self.url
            ));
        }
        let mut failed = HashMap::new();
        for (list, is_final) in [("FailedNodes", false), ("FailedAndUnresolvableNodes", true)] {
            for (node, why) in field(answer, list).as_object().into_iter().flatten() {
                let why = why.as_str().unwrap_or_default().to_string();
                let rejection = match is_final {
                    true => Rejection::last(Plugin::Extender, why),
                    false => Rejection::new(Plugin::Extender, why),
                };
                failed.insert(node.clone(), rejection);
            }
        }
        Ok((kept, failed))
    }
}

/// All resources that a pod's containers name.
fn wanted(pod: &core::Pod) -> HashSet<String> {
    let spec = pod.spec.iter();
    let containers = spec.flat_map(|spec| {
        spec.containers
            .iter()
            .chain(spec.init_containers.iter().flatten())
    });
    let resources = containers.filter_map(|one| one.resources.as_ref());
    let lists = resources.flat_map(|one| [&one.requests, &one.limits]);
    lists.flatten().flat_map(BTreeMap::keys).cloned().collect()
}

/// A node that was taken out without a word.
fn unexplained() -> Rejection {
    Rejection {
        reasons: Reasons::Many(Vec::new()),
        ..Rejection::last(Plugin::Extender, "")
    }
}

fn value(object: &impl Serialize) -> Value {
    // Objects that were read can be written.
    client::to_value(object).unwrap_or_default()
}

/// A field whose name is written in any case, as Go reads it.
fn field<'v>(value: &'v Value, name: &str) -> &'v Value {
    let mut fields = value.as_object().into_iter().flatten();
    let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

fn error_of(answer: &Value) -> Result<(), String> {
    match field(answer, "Error").as_str().unwrap_or_default() {
        "" => Ok(()),
        error => Err(error.to_string()),
    }
}

//! The API requests of one explanation, and the record of those that failed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use anyhow::{Context, Result};
use client::discovery::Resource;
use client::errors::chain;
use controllers::node::Node;
use futures::{StreamExt, stream};
use network_policy::{Labels, Policy, within_limits};

use super::facts::{Facts, NodeState, Owner, Policies, Route};
use crate::enforcement::{self, Enforcer};
use crate::explain::facts::{Object, text};
use crate::explain::observe::{self, JSON, Listing};

pub(super) struct Reader {
    client: kube::Client,
    /// By path and query: the endpoints of a Service need the same lists.
    lists: HashMap<String, Arc<[Object]>>,
    nodes: Option<Arc<[Node]>>,
    facts: Facts,
}

impl Reader {
    pub(super) fn new(client: kube::Client) -> Self {
        Self {
            client,
            lists: HashMap::new(),
            nodes: None,
            facts: Facts::default(),
        }
    }

    pub(super) async fn get(
        &self,
        plural: &str,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Object> {
        let object = observe::get(&self.client, &resource(plural), namespace, name).await?;
        let place = namespace.map(|namespace| format!(" in namespace {namespace:?}"));
        object.with_context(|| format!("{plural} {name:?} not found{}", place.unwrap_or_default()))
    }

    pub(super) async fn node(&self, name: &str) -> Result<Node> {
        Ok(serde_json::from_value(
            self.get("nodes", None, name).await?.value,
        )?)
    }

    /// A list that identifies an end. A failure becomes a caveat, since an absent object then proves nothing.
    pub(super) async fn search(
        &mut self,
        plural: &str,
        namespace: Option<&str>,
        query: &str,
    ) -> Arc<[Object]> {
        let key = resource(plural).path(namespace.unwrap_or_default()) + query;
        if let Some(known) = self.lists.get(&key) {
            return known.clone();
        }
        let (objects, is_complete) = self.list(plural, namespace, query).await;
        if !is_complete {
            self.caveat(format!(
                "its ends may be misidentified without the list of {plural}"
            ));
        }
        self.lists.entry(key).or_insert(objects.into()).clone()
    }

    pub(super) async fn nodes(&mut self) -> Result<Arc<[Node]>> {
        if let Some(known) = &self.nodes {
            return Ok(known.clone());
        }
        let objects = self.search("nodes", None, "").await;
        let nodes = objects
            .iter()
            .map(|node| serde_json::from_value::<Node>(node.value.clone()));
        let nodes = nodes.collect::<Result<Vec<Node>, _>>()?;
        Ok(self.nodes.insert(nodes.into()).clone())
    }

    pub(super) fn caveat(&mut self, text: String) {
        if !self.facts.caveats.contains(&text) {
            self.facts.caveats.push(text);
        }
    }

    /// Adds the policies, namespaces and nodes of the routes' pods.
    pub(super) async fn finish(mut self, routes: Vec<Route>) -> Result<Facts> {
        let (mut peers, mut subjects, mut nodes) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for end in routes
            .iter()
            .flat_map(|route| [&route.source, &route.destination.end])
        {
            peers.extend(end.endpoint().map(|pod| pod.namespace.clone()));
            if let Owner::Pod { pod, node } = &end.owner {
                subjects.insert(pod.namespace.clone());
                nodes.extend(Some(node.clone()).filter(|name| !name.is_empty()));
            }
        }
        for namespace in subjects {
            self.read_policies(namespace).await?;
        }
        for name in peers {
            self.read_namespace(name).await;
        }
        let setting = enforcement::setting(&self.client).await;
        self.facts.setting = self
            .record(setting.context("cannot read the masters' mode"))
            .flatten();
        self.read_nodes(nodes).await;
        self.facts.routes = routes;
        Ok(self.facts)
    }

    async fn read_policies(&mut self, namespace: String) -> Result<()> {
        let (objects, true) = self
            .list("networkpolicies.networking.k8s.io", Some(&namespace), "")
            .await
        else {
            return Ok(());
        };
        let (mut parsed, mut revision) = (Vec::new(), 0_u64);
        for object in &objects {
            parsed.push(Policy::from_doc(&enforcement::document(&object.value)?));
            revision = revision.max(
                text(&object.metadata()["resourceVersion"])
                    .parse()
                    .unwrap_or(0),
            );
        }
        let (mut all, rest) = within_limits(parsed);
        all.extend(rest);
        self.facts
            .policies
            .insert(namespace, Policies { all, revision });
        Ok(())
    }

    async fn read_namespace(&mut self, name: String) {
        let namespace = self.get("namespaces", None, &name).await;
        if let Some(namespace) = self.record(namespace) {
            let labels = namespace.metadata()["labels"]
                .as_object()
                .into_iter()
                .flatten();
            let labels = Labels::from_iter(
                labels.map(|(key, value)| (key.clone(), text(value).to_string())),
            );
            self.facts.namespaces.insert(name, labels);
        }
    }

    async fn read_nodes(&mut self, names: BTreeSet<String>) {
        let requests = Vec::from_iter(names.iter().map(|name| self.read_node(name)));
        let results: Vec<_> = stream::iter(requests)
            .buffered(enforcement::PARALLEL)
            .collect()
            .await;
        for (name, result) in names.into_iter().zip(results) {
            if let Some((state, failure)) = self.record(result) {
                self.facts.unreadable.extend(failure);
                self.facts.nodes.insert(name, state);
            }
        }
    }

    /// The state, and why it lacks the agent's report.
    async fn read_node(&self, name: &str) -> Result<(NodeState, Option<String>)> {
        let node = self.node(name).await?;
        let (enforcer, report, failure) = match Enforcer::of(&node) {
            // The annotation outlives an agent that was stopped or downgraded.
            Enforcer::Agent(_) => match enforcement::node_report(&self.client, &node).await {
                Ok(report) => (Enforcer::Agent(Some(report.status)), Some(report), None),
                Err(error) => (Enforcer::Agent(None), None, Some(chain(&*error))),
            },
            other => (other, None, None),
        };
        Ok((NodeState { enforcer, report }, failure))
    }

    /// The objects, and whether they are all.
    async fn list(
        &mut self,
        plural: &str,
        namespace: Option<&str>,
        query: &str,
    ) -> (Vec<Object>, bool) {
        let listing = Listing {
            resource: resource(plural),
            query: query.into(),
            accept: JSON,
        };
        let (objects, failure) =
            observe::list(self.client.clone(), listing, namespace.map(str::to_string)).await;
        let is_complete = failure.is_none();
        self.facts.unreadable.extend(failure);
        (objects, is_complete)
    }

    fn record<T>(&mut self, result: Result<T>) -> Option<T> {
        result
            .map_err(|error| self.facts.unreadable.push(chain(&*error)))
            .ok()
    }
}

/// A built-in resource of version `v1`, as `PLURAL[.GROUP]`.
fn resource(name: &str) -> Resource {
    let (plural, group) = name.split_once('.').unwrap_or((name, ""));
    Resource {
        group: group.into(),
        version: "v1".into(),
        name: plural.into(),
        namespaced: !matches!(plural, "nodes" | "namespaces"),
        ..Resource::default()
    }
}

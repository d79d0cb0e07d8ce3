//! Eviction: deletes a pod, if the disruption budgets that cover it allow that, and says in the pod that
//! this is why it ends.

use std::sync::Mutex;

use api::doc::{Doc, Node};
use api::metadata::text;
use api::minor::Minor;
use api::selector::LabelSelector;
use api::status::{Cause, Qualified, Status};
use apiserver_access::admission::Operation;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_storage::failure;
use apiserver_strategies::kinds::conditions;
use apiserver_strategies::validation::At;
use seams::lock;
use tokio::time::Instant;

use super::write;
use crate::disruptions::{Charged, Pod};
use crate::registry::delete::DeleteOptions;
use crate::registry::write::Change;
use crate::registry::{Call, Own, is_restart};

/// Disruptions of a budget that the controller has not seen yet; more are refused.
const DISRUPTED_PODS_MAX: usize = 2000;
const BUDGETS: Qualified<'static> = Qualified {
    group: "policy",
    name: "poddisruptionbudgets",
};

/// Answers a request to evict a pod.
///
/// # Errors
///
/// 429 if a budget does not allow it, or whatever stands against the deletion.
pub async fn evict(call: &Call<'_>, body: Vec<u8>, form: Form) -> Outcome<Reply> {
    let (mut eviction, _) = write::read_as(call, body, ("policy", "v1", "Eviction"))?;
    if eviction.root().text(&["metadata", "name"]) != call.info.name {
        let why = "name in URL does not match name in Eviction object";
        return Err(Status::bad_request(why).into());
    }
    call.admit_action(Operation::Create, &mut eviction).await?;
    let mut asked = options(&eviction);
    asked.dry_run |= call.dry_run;
    while !evict_once(call, &asked).await? {}
    Ok(respond::done(form))
}

fn options(eviction: &Doc) -> DeleteOptions {
    let options = eviction.root().get("deleteOptions");
    options.map_or_else(DeleteOptions::default, DeleteOptions::of)
}

/// Why a pod may go.
enum Leave {
    /// It is over or on its way, no budget covers it, or one was charged for it.
    Given,
    /// It does not run yet, as long as it stays as it is.
    Pending,
    /// It is not ready, which this budget does not count, as long as it stays as it is.
    Unready(String),
}

/// One attempt; says whether the pod was evicted. If not, it has changed and is to be judged anew.
async fn evict_once(call: &Call<'_>, asked: &DeleteOptions) -> Outcome<bool> {
    let pod = call.current().await?.doc();
    call.check_delete(&pod, &call.info.name, asked)?;
    let leave = judge(call, &pod, asked.dry_run).await?;
    let mut options = asked.clone();
    // What was judged is this pod, not its successor.
    let uid = || text(&pod, "uid").to_string();
    options.uid.get_or_insert_with(uid);
    if !matches!(leave, Leave::Given) {
        let revision = || text(&pod, "resourceVersion").to_string();
        options.resource_version.get_or_insert_with(revision);
    }
    let Err(status) = remove(call, options).await else {
        return Ok(true);
    };
    let has_changed = status.code == 409 && asked.resource_version.is_none();
    match leave {
        Leave::Unready(budget) if has_changed => Err(still_processed(&budget)),
        Leave::Pending if has_changed && Instant::now() < call.deadline => Ok(false),
        _ => Err(status),
    }
}

/// Whether a pod may go now.
async fn judge(call: &Call<'_>, pod: &Doc, dry_run: bool) -> Outcome<Leave> {
    let phase = pod.root().text(&["status", "phase"]);
    if matches!(phase, "Succeeded" | "Failed") || !text(pod, "deletionTimestamp").is_empty() {
        return Ok(Leave::Given);
    }
    match phase {
        "Pending" => Ok(Leave::Pending),
        _ => charge(call, pod, dry_run).await,
    }
}

/// Says in a pod why it ends, and deletes it.
async fn remove(call: &Call<'_>, mut options: DeleteOptions) -> Outcome<()> {
    if !options.dry_run {
        let (namespace, name) = (&*call.info.namespace, &*call.info.name);
        let own = Own::new(
            call.context,
            "update",
            ("", "v1", "pods"),
            (namespace, name),
        )?;
        let own = own.part("status").within(call).without_extensions();
        let written = loop {
            let mut inner = own.call(call.context)?;
            inner.deadline = call.deadline;
            match inner.update(&Target(&options)).await {
                // The minor has changed. A restart of the whole eviction would charge the budget twice.
                Err(status) if is_restart(&status) && Instant::now() < call.deadline => {}
                outcome => break outcome?,
            }
        };
        if let Some(revision) = &mut options.resource_version {
            *revision = written.object.revision.to_string();
        }
    }
    call.delete(&options).await?;
    Ok(())
}

/// The condition of a pod that is evicted, if it is still the one that is meant.
struct Target<'a>(&'a DeleteOptions);

impl Change for Target<'_> {
    fn next(&self, call: &Call<'_>, live: Option<&Doc>) -> Outcome<Doc> {
        let name = &call.info.name;
        let live = live.ok_or_else(|| Status::not_found(call.of(), name))?;
        call.check_delete(live, name, self.0)?;
        let mut doc = live.clone();
        let condition = conditions::of_type(&mut doc, "DisruptionTarget");
        if doc.node(condition).text(&["status"]) != "True" {
            doc.set(condition, "status", "True");
            doc.set(condition, "lastTransitionTime", &*call.now);
        }
        doc.set(condition, "reason", "EvictionByEvictionAPI");
        doc.set(condition, "message", "Eviction API: evicting");
        Ok(doc)
    }

    /// Nobody comes to own it.
    fn tracks_itself(&self) -> bool {
        true
    }

    fn expects_revision(&self) -> bool {
        false
    }
}

/// Takes a disruption from the budget that covers a pod.
async fn charge(call: &Call<'_>, pod: &Doc, dry_run: bool) -> Outcome<Leave> {
    let namespace = text(pod, "namespace");
    let labels = pod.root().path(&["metadata", "labels"]);
    let caught_up = call.context.storage.cache.catch_up(call.deadline).await;
    caught_up.map_err(|error| failure::of_read(&error))?;
    let budgets = call
        .context
        .objects()
        .try_list("policy", BUDGETS.name, namespace)?;
    let budgets = budgets.iter().map(|budget| budget.doc());
    let covering: Vec<Doc> = budgets.filter(|budget| covers(budget, labels)).collect();
    let [budget] = &covering[..] else {
        if covering.is_empty() {
            return Ok(Leave::Given);
        }
        let message = "This pod has more than one PodDisruptionBudget, which the eviction \
                       subresource does not support.";
        return Err(Box::new(Status {
            code: 500,
            message: message.to_string(),
            ..Status::default()
        }));
    };
    let name = text(budget, "name").to_string();
    if is_unready(pod) && allows_unready(budget) {
        return Ok(Leave::Unready(name));
    }
    let pod = text(pod, "name");
    let write = |pods| charge_all(call, &name, pods, dry_run);
    if dry_run {
        let pod = Pod {
            name: pod.to_string(),
            is_retried: false,
        };
        write(vec![pod]).await.rest?;
    } else {
        // A write carries one fence.
        let fence = call.headers.get(api::fence::HEADER);
        let key = format!("{namespace}/{name}/{fence:?}");
        let disruptions = &call.context.disruptions;
        disruptions.charge(&key, pod, call.deadline, write).await?;
    }
    Ok(Leave::Given)
}

/// Charges as many of the pods as a PodDisruptionBudget allows, in one write.
async fn charge_all(call: &Call<'_>, budget: &str, pods: Vec<Pod>, dry_run: bool) -> Charged {
    let change = Disrupt {
        pods,
        charged: Mutex::new(Charged {
            count: 0,
            rest: Ok(()),
        }),
    };
    let written: Outcome<_> = async {
        let of = ("policy", "v1", BUDGETS.name);
        let own = Own::new(call.context, "update", of, (call.namespace(), budget))?;
        let own = own.part("status").within(call);
        let mut inner = own.call(call.context)?;
        inner.deadline = call.deadline;
        inner.dry_run |= dry_run;
        inner.update(&change).await
    }
    .await;
    match written {
        Ok(_) => lock(&change.charged).clone(),
        Err(status) => Charged {
            count: 0,
            rest: Err(status),
        },
    }
}

fn covers(budget: &Doc, labels: Option<Node<'_>>) -> bool {
    let selector = budget.root().path(&["spec", "selector"]);
    let selector = selector.and_then(|selector| LabelSelector::from_node(selector).ok());
    selector.is_some_and(|selector| selector.matches(labels))
}

fn is_unready(pod: &Doc) -> bool {
    let conditions = pod.root().path(&["status", "conditions"]);
    !conditions
        .into_iter()
        .flat_map(Node::children)
        .any(|one| one.text(&["type"]) == "Ready" && one.text(&["status"]) == "True")
}

/// Whether a pod that is not ready may go whatever the budget's count says.
fn allows_unready(budget: &Doc) -> bool {
    let root = budget.root();
    let number = |key| {
        let found = root.path(&["status", key]);
        found.and_then(Node::as_i64).unwrap_or_default()
    };
    match root.text(&["spec", "unhealthyPodEvictionPolicy"]) {
        "AlwaysAllow" => true,
        _ => {
            let desired = number("desiredHealthy");
            number("currentHealthy") >= desired && desired > 0
        }
    }
}

/// More disruptions of a budget.
struct Disrupt {
    pods: Vec<Pod>,
    /// The result of the latest attempt.
    charged: Mutex<Charged>,
}

impl Change for Disrupt {
    fn next(&self, call: &Call<'_>, live: Option<&Doc>) -> Outcome<Doc> {
        let live = live.ok_or_else(|| Status::not_found(call.of(), &call.info.name))?;
        let mut doc = live.clone();
        let mut count = 0;
        let mut pods = self.pods.iter();
        let rest = pods.try_for_each(|pod| disrupt(call, &mut doc, pod).map(|()| count += 1));
        if count == 0 {
            return rest.map(|()| doc);
        }
        *lock(&self.charged) = Charged { count, rest };
        Ok(doc)
    }

    fn creates(&self, _call: &Call<'_>) -> bool {
        false
    }

    fn expects_revision(&self) -> bool {
        false
    }
}

/// Takes one disruption from a budget, if it allows one.
fn disrupt(call: &Call<'_>, budget: &mut Doc, pod: &Pod) -> Outcome<()> {
    let name = &call.info.name;
    let root = budget.root();
    if pod.is_retried && root.path(&["status", "disruptedPods", &pod.name]).is_some() {
        return Ok(());
    }
    let number = |path: &[&str]| {
        let found = root.path(path);
        found.and_then(Node::as_i64).unwrap_or_default()
    };
    let generation = number(&["metadata", "generation"]);
    if number(&["status", "observedGeneration"]) < generation {
        return Err(still_processed(name));
    }
    let allowed = number(&["status", "disruptionsAllowed"]);
    if allowed < 0 {
        let why = "pdb disruptions allowed is negative";
        return Err(forbidden(call, why, why));
    }
    let disrupted = root.path(&["status", "disruptedPods"]);
    if disrupted.is_some_and(|pods| pods.len() > DISRUPTED_PODS_MAX) {
        let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        let cause = "too many pending evictions not confirmed by PDB controller";
        return Err(forbidden(call, why, cause));
    }
    if allowed == 0 {
        return Err(refuse(exhausted(budget), 0));
    }
    budget.set_path(&["status", "disruptionsAllowed"], allowed - 1);
    budget.set_path(&["status", "disruptedPods", &pod.name], &*call.now);
    if allowed == 1 {
        insufficient(budget, &call.now, generation);
    }
    Ok(())
}

/// Notes that the budget allows no more.
fn insufficient(doc: &mut Doc, now: &str, generation: i64) {
    let condition = conditions::of_type(doc, "DisruptionAllowed");
    doc.set(condition, "status", "False");
    doc.set(condition, "observedGeneration", generation);
    doc.set(condition, "lastTransitionTime", now);
    doc.set(condition, "reason", "InsufficientPods");
    doc.set(condition, "message", "");
}

/// Why a budget allows nothing.
fn exhausted(budget: &Doc) -> String {
    let status = At::root(budget).get("status");
    let (healthy, desired) = (status.get("currentHealthy"), status.get("desiredHealthy"));
    let condition = status.get("conditions").find("type", "DisruptionAllowed");
    let condition = condition.filter(|one| one.get("status").str() == "False");
    let told = |key| condition.map_or("", |one| one.get(key).str());
    let why = match (told("reason"), told("message")) {
        // What was counted then means nothing.
        ("SyncFailed", message) if !message.is_empty() => {
            format!("does not allow evicting pods currently because it failed sync: {message}")
        }
        _ if healthy.int() <= desired.int() => format!(
            "needs {} healthy pods and has {} currently",
            desired.int(),
            healthy.int()
        ),
        (_, "") => "does not allow evicting pods currently".to_string(),
        (reason, message) => {
            format!("does not allow evicting pods currently ({reason}): {message}")
        }
    };
    format!("The disruption budget {} {why}", text(budget, "name"))
}

/// 429: what the budget counts is not known yet.
fn still_processed(budget: &str) -> Box<Status> {
    let cause = format!("The disruption budget {budget} is still being processed by the server.");
    refuse(cause, 10)
}

/// 429 with what the budget says.
fn refuse(cause: String, retry_after_seconds: u32) -> Box<Status> {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    with_cause(
        Status::too_many_requests(message, retry_after_seconds),
        cause,
    )
}

/// 403 for the PodDisruptionBudget that the call updates.
fn forbidden(call: &Call<'_>, why: &str, cause: &str) -> Box<Status> {
    let name = &call.info.name;
    let status = Status::forbidden(BUDGETS, name, why);
    if call.minor < Minor::V1_37 {
        return status.into();
    }
    let cause =
        format!("The disruption budget {name} does not allow evicting pods currently: {cause}");
    with_cause(status, cause)
}

fn with_cause(mut status: Status, cause: String) -> Box<Status> {
    status.details.causes.push(Cause {
        kind: "DisruptionBudget".to_string(),
        message: cause,
        field: String::new(),
    });
    Box::new(status)
}

#[cfg(test)]
mod tests {
    use raft_store::release;

    use super::*;
    use crate::testing::{PATIENCE, Server};

    const POD: &str = "/api/v1/namespaces/n/pods/p";
    const BUDGET: &str = "/apis/policy/v1/namespaces/n/poddisruptionbudgets";
    const EVICTION: &str = r#"{"metadata":{"name":"p"}}"#;

    /// A pod that has a node, and a budget that covers it, allows no disruption and has counted so many
    /// healthy pods.
    async fn with_pod(minor: Minor, phase: &str, healthy: usize) -> Server {
        let server = Server::start_at(minor).await;
        server.namespace("n").await;
        let pod = r#"{"metadata":{"name":"p","labels":{"a":"b"}},"spec":{"nodeName":"m","containers":[{"name":"c","image":"i"}]}}"#;
        server.create("/api/v1/namespaces/n/pods", pod).await.ok();
        let status = format!(r#"{{"status":{{"phase":"{phase}"}}}}"#);
        let path = format!("{POD}/status");
        server.ask("PATCH", &path, &status).await.ok();
        let budget = r#"{"metadata":{"name":"b"},"spec":{"minAvailable":1,"selector":{"matchLabels":{"a":"b"}}}}"#;
        server.create(BUDGET, budget).await.ok();
        let status = format!(
            r#"{{"status":{{"observedGeneration":1,"disruptionsAllowed":0,"currentHealthy":{healthy},"desiredHealthy":1,"expectedPods":1}}}}"#
        );
        let path = format!("{BUDGET}/b/status");
        server.ask("PATCH", &path, &status).await.ok();
        server
    }

    fn is_target(pod: &Doc) -> bool {
        let conditions = At::root(pod).path(&["status", "conditions"]);
        let found = conditions.find("type", "DisruptionTarget");
        found.is_some_and(|one| one.get("reason").str() == "EvictionByEvictionAPI")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_evicted_pod_says_why_it_ends() {
        let server = with_pod(Minor::NEWEST, "Running", 1).await;
        let path = format!("{POD}/eviction");
        let dry = format!("{path}?dryRun=All");
        let old = r#"{"apiVersion":"policy/v1beta1","kind":"Eviction","metadata":{"name":"p"}}"#;
        server.create(&dry, old).await.ok();
        let pod = server.ask("GET", POD, "").await.ok();
        assert!(!is_target(&pod) && text(&pod, "deletionTimestamp").is_empty());
        server.create(&path, EVICTION).await.ok();
        let pod = server.ask("GET", POD, "").await.ok();
        assert!(is_target(&pod) && !text(&pod, "deletionTimestamp").is_empty());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn concurrent_evictions_take_exactly_what_a_budget_allows() {
        const PODS: &str = "/api/v1/namespaces/n/pods";
        let one = with_pod(Minor::NEWEST, "Running", 0).await;
        for at in 0..30 {
            let pod = format!(
                r#"{{"metadata":{{"name":"p{at}","labels":{{"a":"b"}}}},"spec":{{"nodeName":"m","containers":[{{"name":"c","image":"i"}}]}}}}"#
            );
            one.create(PODS, &pod).await.ok();
            let (path, running) = (
                format!("{PODS}/p{at}/status"),
                r#"{"status":{"phase":"Running"}}"#,
            );
            one.ask("PATCH", &path, running).await.ok();
        }
        let budget = format!("{BUDGET}/b/status");
        let allow = r#"{"status":{"disruptionsAllowed":20}}"#;
        one.ask("PATCH", &budget, allow).await.ok();
        let two = one.another("two").await;
        let evictions = (0..30).map(async |at: usize| {
            let body = format!(r#"{{"metadata":{{"name":"p{at}"}}}}"#);
            let path = format!("{PODS}/p{at}/eviction");
            (
                format!("p{at}"),
                [&one, &two][at % 2].create(&path, &body).await.code,
            )
        });
        let answers = futures::future::join_all(evictions).await;
        let budget = one.ask("GET", &budget, "").await.ok();
        let disrupted = At::root(&budget).path(&["status", "disruptedPods"]);
        assert_eq!(disrupted.items().count(), 20);
        for (pod, code) in answers {
            let is_charged = disrupted.entry(&pod).is_some();
            assert_eq!(code, if is_charged { 201 } else { 429 }, "{pod}");
        }
    }

    /// The level rises right after the charge, and the server learns of it only from a failed compare.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_eviction_during_the_switch_of_the_minor_is_charged_once() {
        let server = with_pod(Minor::OLDEST, "Running", 0).await;
        let budget = format!("{BUDGET}/b/status");
        let allow_two = r#"{"status":{"disruptionsAllowed":2}}"#;
        server.ask("PATCH", &budget, allow_two).await.ok();
        let (lagging, store) = server.another_with_losses("lagging").await;
        let charged = store.hold_response("/poddisruptionbudgets/n/b");
        let deadline = Instant::now() + PATIENCE;
        let switch = tokio::time::timeout_at(deadline, async {
            charged.wait().await;
            lagging.api.storage.cache.catch_up(deadline).await.unwrap();
            store.silence(true);
            let level = release::NEWEST.to_string();
            server.put_raw(release::KEY, &level).await;
            futures::future::join(store.progress_requested(), charged.wait()).await;
            store.silence(false);
        });
        let path = format!("{POD}/eviction");
        let (response, switched) = tokio::join!(lagging.create(&path, EVICTION), switch);
        response.ok();
        switched.unwrap();
        let pod = server.ask("GET", POD, "").await.ok();
        assert!(is_target(&pod) && !text(&pod, "deletionTimestamp").is_empty());
        let budget = server.ask("GET", &budget, "").await.ok();
        let allowed = At::root(&budget).path(&["status", "disruptionsAllowed"]);
        assert_eq!(allowed.int(), 1);
    }

    /// Somebody changes the pod between the judgement and the eviction.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_pod_that_becomes_ready_meanwhile_is_judged_anew() {
        let touched = (r#""phase":"Running""#, r#""phase":"Running","message":"x""#);
        let started = (r#""phase":"Pending""#, r#""phase":"Running""#);
        for (phase, healthy, change, cause) in [
            (
                "Running",
                1,
                touched,
                "b is still being processed by the server",
            ),
            (
                "Pending",
                0,
                started,
                "b needs 1 healthy pods and has 0 currently",
            ),
        ] {
            let server = with_pod(Minor::NEWEST, phase, healthy).await;
            let (lossy, losses) = server.another_with_losses("two").await;
            losses.lose_and_change("/pods/n/p", change);
            let answer = lossy.create(&format!("{POD}/eviction"), EVICTION).await;
            assert_eq!(answer.code, 429, "{}", answer.doc);
            assert!(answer.doc.to_string().contains(cause), "{}", answer.doc);
            let pod = server.ask("GET", POD, "").await.ok();
            assert!(text(&pod, "deletionTimestamp").is_empty());
        }
    }
}

//! What can be done to objects: binding, eviction, tokens, and connections that are handed on.

use std::sync::Arc;

use api::doc::Doc;
use api::status::{Qualified, Status};
use apiserver_access::admission::Operation;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::{self, Form, Reply};
use apiserver_storage::ReadSet;
use apiserver_storage::failure;
use apiserver_strategies::kinds::conditions;
use apiserver_strategies::validation::pod::validate_binding;
use tokio::time::timeout_at;

use super::{eviction, write};
use crate::instance::Api;
use crate::registry::write::Change;
use crate::registry::{Call, is_restart};

/// Answers a request that acts on an object.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn answer(api: &Arc<Api>, call: &Call<'_>, body: Vec<u8>, form: Form) -> Outcome<Reply> {
    match (call.row.resource().name, &*call.info.subresource) {
        ("pods", "eviction") => eviction::evict(call, body, form).await,
        ("pods", "binding") => bind(call, body, form).await,
        ("serviceaccounts", "token") => token(api, call, body, form).await,
        (_, name) => Err(Status::method_not_supported(call.of(), name).into()),
    }
}

/// Gives a pod its node.
///
/// # Errors
///
/// If the pod has one, or is not to have one.
pub async fn bind(call: &Call<'_>, body: Vec<u8>, form: Form) -> Outcome<Reply> {
    let (binding, _) = write::read_as(call, body, ("", "v1", "Binding"))?;
    loop {
        let (binding, reads) = call.admit_unverified(Operation::Create, &binding).await?;
        check_binding(call, &binding)?;
        match bind_pod(call, binding, reads).await {
            Err(status) if is_restart(&status) => {}
            done => return done.map(|()| respond::done(form)),
        }
    }
}

fn check_binding(call: &Call<'_>, binding: &Doc) -> Outcome<()> {
    let named = binding.root().text(&["metadata", "name"]);
    if call.row.resource().name == "pods" && named != call.info.name {
        let why = "name in URL does not match name in Binding object";
        return Err(Status::bad_request(why).into());
    }
    let errors = validate_binding(binding, call.minor);
    if !errors.is_empty() {
        let of = Qualified {
            group: "",
            name: "Binding",
        };
        return Err(Status::invalid(of, &call.info.name, &errors).into());
    }
    Ok(())
}

/// Writes a binding into its pod, whichever of the two endpoints it came to.
async fn bind_pod(call: &Call<'_>, binding: Doc, admitted: ReadSet) -> Outcome<()> {
    let row = call.context.registry.get("", "v1", "pods");
    let row = &row.ok_or_else(Status::no_such_resource)?;
    let mut info = call.info.clone();
    if info.resource != "pods" {
        info.resource = "pods".to_string();
        info.subresource = "binding".to_string();
        info.name = binding.root().text(&["metadata", "name"]).to_string();
    }
    let mut inner = Call::new(
        call.context,
        row,
        &info,
        call.query,
        call.headers,
        call.user,
        call.deadline,
    )?;
    inner.admitted = admitted;
    let node = binding.root().text(&["target", "name"]).to_string();
    inner.update(&Bind { node, binding }).await?;
    Ok(())
}

/// Issues a token of a service account.
async fn token(api: &Api, call: &Call<'_>, body: Vec<u8>, form: Form) -> Outcome<Reply> {
    let issuer = api.issuer.as_ref();
    let issuer = issuer.ok_or_else(|| Status::unavailable("this server issues no tokens"))?;
    let kind = ("authentication.k8s.io", "v1", "TokenRequest");
    let (mut request, schema) = write::read_as(call, body, kind)?;
    let account = call.current().await?.doc();
    call.admit_action(Operation::Create, &mut request).await?;
    api.verified_clock().await?;
    let now = api.seams.clock.wall();
    issuer.prepare(&mut request, &account, now)?;
    let bound = issuer.bound(&request, &api.lookup).await?;
    let issue = || issuer.issue(request, &bound, now, &*api.seams.rng);
    let issued = timeout_at(call.deadline, issuer.offload(&api.tasks, issue)).await;
    let issued = issued.map_err(|_| failure::of_deadline())??;
    for warning in issued.warnings {
        call.warn(warning);
    }
    for (key, text) in issued.annotations {
        call.annotate(key, text);
    }
    let mut review = issued.review;
    apiserver_strategies::validation::canonical(&mut review, schema)?;
    Ok(respond::object(201, &review, schema, form))
}

struct Bind {
    node: String,
    binding: Doc,
}

impl Change for Bind {
    fn next(&self, call: &Call<'_>, live: Option<&Doc>) -> Outcome<Doc> {
        let name = &call.info.name;
        let Some(live) = live else {
            return Err(Status::not_found(call.of(), name).into());
        };
        let conflict = |why: String| Err(Status::conflict(binding_of(), name, why).into());
        let root = live.root();
        let wanted = self.binding.root().text(&["metadata", "uid"]);
        if !wanted.is_empty() && wanted != root.text(&["metadata", "uid"]) {
            let found = root.text(&["metadata", "uid"]);
            return conflict(format!(
                "Precondition failed: UID in precondition: {wanted}, UID in object meta: {found}"
            ));
        }
        if !root.text(&["metadata", "deletionTimestamp"]).is_empty() {
            return conflict(format!(
                "pod {name} is being deleted, cannot be assigned to a host"
            ));
        }
        let assigned = root.text(&["spec", "nodeName"]);
        if !assigned.is_empty() && !seams::Mutant::NoBindPrecondition.is_planted() {
            return conflict(format!(
                "pod {name} is already assigned to node {assigned:?}"
            ));
        }
        if root
            .path(&["spec", "schedulingGates"])
            .is_some_and(|gates| !gates.is_empty())
        {
            return conflict(format!("pod {name} has non-empty .spec.schedulingGates"));
        }
        let mut doc = live.clone();
        doc.set_path(&["spec", "nodeName"], &self.node);
        for key in ["annotations", "labels"] {
            let added = self.binding.root().path(&["metadata", key]);
            for entry in added.into_iter().flat_map(api::doc::Node::children) {
                let value = entry.as_str().unwrap_or_default();
                doc.set_path(&["metadata", key, entry.key()], value);
            }
        }
        set_scheduled(&mut doc, &call.now);
        Ok(doc)
    }

    fn creates(&self, _call: &Call<'_>) -> bool {
        false
    }

    /// Nobody owns where a pod runs.
    fn tracks_itself(&self) -> bool {
        true
    }

    fn expects_revision(&self) -> bool {
        false
    }
}

fn binding_of() -> Qualified<'static> {
    Qualified {
        group: "",
        name: "pods/binding",
    }
}

/// The condition that a pod has a node.
fn set_scheduled(doc: &mut Doc, now: &str) {
    let condition = conditions::of_type(doc, "PodScheduled");
    for key in ["reason", "message"] {
        doc.remove(condition, key);
    }
    doc.set(condition, "status", "True");
    doc.set(condition, "lastTransitionTime", now);
}

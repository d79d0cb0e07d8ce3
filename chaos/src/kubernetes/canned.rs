//! Builds small histories and oracle logs for the tests of checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::client::{complete, invoke};
use super::evidence::{Evidence, Observations, Setup};
use super::log::{Change, ChangeKind};
use super::oracle::{Entry, Observed};
use super::request::{Reply, Request};
use super::resource::{self, CONFIG_MAPS, Resource};
use super::servers::EPOCH;
use super::workloads;
use crate::history::{Process, Recorder};

/// The namespace of the workloads, and of objects that name none.
pub(super) const NAMESPACE: &str = "chaos";
const FIRST_REVISION: i64 = 100;

/// An object with only a name.
pub(super) fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

/// A cluster that does as the test says, with one faithful witness.
pub(super) struct Canned {
    /// The server of the next operations.
    pub(super) server: usize,
    /// The current revision.
    pub(super) revision: i64,
    now_ns: Arc<AtomicU64>,
    recorder: Recorder,
    processes: u64,
    epoch: usize,
    entries: Vec<Entry>,
    state: BTreeMap<(Resource, String, String), Value>,
    /// The start and the events of each resource's open watch.
    watches: BTreeMap<Resource, (i64, Vec<i64>)>,
}

impl Canned {
    pub(super) fn new() -> Canned {
        let now_ns = Arc::new(AtomicU64::new(0));
        let clock = now_ns.clone();
        let mut canned = Canned {
            server: 0,
            revision: FIRST_REVISION,
            now_ns,
            recorder: Recorder::in_memory(Arc::new(move || clock.load(Ordering::Relaxed))),
            processes: 0,
            epoch: 0,
            entries: Vec::new(),
            state: BTreeMap::new(),
            watches: BTreeMap::new(),
        };
        let resources = workloads::all()
            .into_iter()
            .flat_map(|workload| workload.resources());
        for resource in resources.chain([CONFIG_MAPS]).collect::<BTreeSet<_>>() {
            canned.list(resource);
        }
        canned
    }

    pub(super) fn advance(&mut self, by: Duration) {
        self.now_ns
            .fetch_add(by.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Adds an entry to the oracle's.
    pub(super) fn observe(&mut self, resource: Resource, observed: Observed) {
        let (epoch, time_ns) = (self.epoch, self.recorder.now_ns());
        self.entries.push(Entry {
            epoch,
            resource: resource.plural.to_owned(),
            time_ns,
            observed,
        });
    }

    fn list(&mut self, resource: Resource) {
        let objects = self.state.iter().filter(|(key, _)| key.0 == resource);
        let objects = objects.map(|(_, object)| object.clone()).collect();
        self.observe(
            resource,
            Observed::List {
                revision: self.revision,
                objects,
                is_final: false,
            },
        );
        self.watches.insert(resource, (self.revision, Vec::new()));
    }

    /// Ends a resource's watch. One that was not listed yet has been empty from the start.
    fn close(&mut self, resource: Resource) {
        let (from, revisions) = self
            .watches
            .insert(resource, (self.revision, Vec::new()))
            .unwrap_or_else(|| {
                self.observe(
                    resource,
                    Observed::List {
                        revision: FIRST_REVISION,
                        objects: Vec::new(),
                        is_final: false,
                    },
                );
                (FIRST_REVISION, Vec::new())
            });
        self.observe(
            resource,
            Observed::Watch {
                server: 0,
                from,
                to: self.revision,
                revisions,
            },
        );
    }

    fn close_all(&mut self) -> Vec<Resource> {
        let resources: Vec<Resource> = self.watches.keys().copied().collect();
        resources.iter().for_each(|resource| self.close(*resource));
        resources
    }

    fn change(&mut self, resource: Resource, kind: ChangeKind, mut object: Value) -> Value {
        self.close(resource);
        self.revision += 1;
        object["metadata"]["resourceVersion"] = self.revision.to_string().into();
        let object = Change::normalize(object);
        self.observe(resource, Observed::Event(kind, object.clone()));
        self.watches
            .get_mut(&resource)
            .unwrap()
            .1
            .push(self.revision);
        object
    }

    /// Creates or replaces an object, and returns the revision. Namespace and UID are filled in.
    pub(super) fn put(&mut self, resource: Resource, mut object: Value) -> i64 {
        if resource.is_namespaced && resource::namespace(&object).is_empty() {
            object["metadata"]["namespace"] = NAMESPACE.into();
        }
        let key = (
            resource,
            resource::namespace(&object).to_owned(),
            resource::name(&object).to_owned(),
        );
        let (kind, uid) = match self.state.get(&key) {
            Some(old) => (ChangeKind::Modified, resource::uid(old).to_owned()),
            None => (ChangeKind::Added, format!("uid-{}", self.revision + 1)),
        };
        if resource::uid(&object).is_empty() {
            object["metadata"]["uid"] = uid.into();
        }
        let object = self.change(resource, kind, object);
        self.state.insert(key, object);
        self.revision
    }

    /// Deletes an object, and returns the revision.
    pub(super) fn delete(&mut self, resource: Resource, namespace: &str, name: &str) -> i64 {
        let object = self
            .state
            .remove(&(resource, namespace.to_owned(), name.to_owned()))
            .unwrap();
        self.change(resource, ChangeKind::Deleted, object);
        self.revision
    }

    /// Lets a revision pass that no witness of the resource sees, and returns it.
    pub(super) fn gap(&mut self, resource: Resource) -> i64 {
        self.close(resource);
        self.revision += 1;
        self.list(resource);
        self.revision
    }

    /// Begins an epoch with the same objects and a raised revision.
    pub(super) fn restore(&mut self) {
        self.restore_with(|canned| canned.revision += 1000);
    }

    /// Begins an epoch with the revision and the objects that `rollback` leaves.
    pub(super) fn restore_with(&mut self, rollback: impl FnOnce(&mut Canned)) {
        let resources = self.close_all();
        let entries = self.entries.len();
        rollback(self);
        self.entries.truncate(entries);
        self.epoch += 1;
        self.recorder.note("oracle", EPOCH, self.epoch.into());
        resources
            .into_iter()
            .for_each(|resource| self.list(resource));
    }

    /// Records an invocation.
    pub(super) fn begin(&mut self, f: &str, request: &Request) -> Process {
        self.processes += 1;
        let process = Process::Client(self.processes);
        invoke(&self.recorder, &process, self.server, f, request);
        process
    }

    /// Records the response to an invocation.
    pub(super) fn end(&mut self, process: &Process, f: &str, reply: &Reply, result: Value) {
        complete(&self.recorder, process, self.server, f, reply, result);
    }

    /// Records a successful operation. Its UID is that of the object in the log, if there is one.
    pub(super) fn ok(&mut self, f: &str, request: &Request, revision: i64, result: Value) {
        let call = &request.call;
        let found = self
            .state
            .iter()
            .find(|(key, _)| key.0.plural == call.resource && key.2 == call.name);
        let uid = found.map(|(_, object)| resource::uid(object));
        let body = json!({"metadata": {"resourceVersion": revision.to_string(), "uid": uid}});
        let process = self.begin(f, request);
        self.end(&process, f, &Reply::answered(call.verb, 200, body), result);
    }

    /// Records an operation that was answered with an error.
    pub(super) fn fail(&mut self, f: &str, request: &Request, code: u16) {
        let process = self.begin(f, request);
        self.end(
            &process,
            f,
            &Reply::answered(request.call.verb, code, Value::Null),
            Value::Null,
        );
    }

    /// Records an operation that timed out.
    pub(super) fn info(&mut self, f: &str, request: &Request) {
        let process = self.begin(f, request);
        self.end(
            &process,
            f,
            &Reply::lost(request.call.verb, "timed out"),
            Value::Null,
        );
    }

    pub(super) fn note(&mut self, f: &str, value: Value) {
        self.note_of("workload", f, value);
    }

    pub(super) fn note_of(&mut self, workload: &str, f: &str, value: Value) {
        self.recorder.note(workload, f, value);
    }

    pub(super) fn nemesis(&mut self, f: &str, value: Value) {
        self.recorder.nemesis(f, value);
    }

    /// The evidence of a run on three servers.
    pub(super) fn evidence(mut self) -> Evidence {
        self.close_all();
        let observations = Observations {
            setup: Setup {
                namespace: NAMESPACE.to_owned(),
                ..Setup::default()
            },
            servers: 3,
            is_trireme: true,
            errors: Vec::new(),
            entries: self.entries,
        };
        Evidence::new(self.recorder.take().0, observations).unwrap()
    }
}

//! Roles by name and bindings by subject, for the cluster and for each namespace.
//!
//! A binding's role is looked up for each request, so a change of a role touches no binding.

use std::collections::HashMap;
use std::sync::Arc;

use api::doc::{Doc, Node};
use apiserver_protocol::user::User;
use apiserver_storage::derived::Index;
use imbl::OrdMap;

use super::GROUP;
use crate::authorization::rules::Rule;

/// By namespace, which is empty for the cluster.
#[derive(Default)]
pub(super) struct Scopes(HashMap<String, Arc<Scope>>);

/// The maps are persistent, so a scope that a request still reads is cheap to copy for a change.
#[derive(Default, Clone)]
struct Scope {
    roles: OrdMap<Arc<str>, Arc<[Rule]>>,
    users: Grants,
    groups: Grants,
}

/// By the name of a user or group. Each list is sorted by the names of the bindings.
type Grants = OrdMap<Arc<str>, Arc<Vec<Grant>>>;

/// The roles and bindings for a request. It holds no lock, so a tenant's long rules delay no update.
pub(super) struct View {
    cluster: Option<Arc<Scope>>,
    namespace: Option<Arc<Scope>>,
}

/// A binding, and one of its subjects.
#[derive(Clone)]
pub(super) struct Grant {
    binding: Arc<Binding>,
    subject: usize,
}

/// A parsed object and its namespace.
pub(super) struct Entry {
    namespace: String,
    object: Parsed,
}

enum Parsed {
    Role(Arc<str>, Arc<[Rule]>),
    Binding(Arc<Binding>),
}

/// A RoleBinding or ClusterRoleBinding.
pub(super) struct Binding {
    name: String,
    is_of_cluster: bool,
    role_kind: String,
    role: String,
    /// Why a request is allowed, up to the subject.
    reason: String,
    subjects: Vec<Subject>,
}

struct Subject {
    is_group: bool,
    /// Of the group or user; a service account is a user.
    name: Arc<str>,
    shown: String,
}

impl Index for Scopes {
    // Roles first: if a binding is deleted before its role is widened, no request sees the binding with the wider role.
    const SOURCES: &[(&str, &str)] = &[
        (GROUP, "roles"),
        (GROUP, "clusterroles"),
        (GROUP, "rolebindings"),
        (GROUP, "clusterrolebindings"),
    ];
    type Entry = Entry;

    fn entry(resource: &str, object: &Doc) -> Entry {
        let root = object.root();
        let namespace = root.text(&["metadata", "namespace"]);
        let name = root.text(&["metadata", "name"]);
        let object = match resource {
            "roles" | "clusterroles" => Parsed::Role(name.into(), Rule::all_of(root).into()),
            _ => Parsed::Binding(Arc::new(Binding::parse(root, namespace, name))),
        };
        Entry {
            namespace: namespace.to_string(),
            object,
        }
    }

    fn insert(&mut self, entry: &Entry) {
        self.edit(&entry.namespace, |scope| match &entry.object {
            Parsed::Role(name, rules) => _ = scope.roles.insert(name.clone(), rules.clone()),
            Parsed::Binding(binding) => scope.bind(binding),
        });
    }

    fn remove(&mut self, entry: &Entry) {
        self.edit(&entry.namespace, |scope| match &entry.object {
            Parsed::Role(name, _) => _ = scope.roles.remove(name),
            Parsed::Binding(binding) => scope.unbind(binding),
        });
    }
}

impl Scopes {
    /// For a request in a namespace, or for one at the cluster scope if that is empty.
    pub(super) fn view(&self, namespace: &str) -> View {
        let local = self.0.get(namespace).filter(|_| !namespace.is_empty());
        View {
            cluster: self.0.get("").cloned(),
            namespace: local.cloned(),
        }
    }

    fn edit(&mut self, namespace: &str, change: impl FnOnce(&mut Scope)) {
        let scope = Arc::make_mut(self.0.entry(namespace.to_string()).or_default());
        change(scope);
        if scope.roles.is_empty() && scope.users.is_empty() && scope.groups.is_empty() {
            self.0.remove(namespace);
        }
    }
}

impl Scope {
    fn bind(&mut self, binding: &Arc<Binding>) {
        for (at, subject) in binding.subjects.iter().enumerate() {
            let grants = self.grants_like(subject).entry(subject.name.clone());
            let grants = Arc::make_mut(grants.or_default());
            // Of a subject that is named twice, the first mention counts.
            if let Err(place) = binding.search(grants) {
                let grant = Grant {
                    binding: binding.clone(),
                    subject: at,
                };
                grants.insert(place, grant);
            }
        }
    }

    fn unbind(&mut self, binding: &Binding) {
        for subject in &binding.subjects {
            let all = self.grants_like(subject);
            if let Some(grants) = all.get_mut(&subject.name)
                && let Ok(place) = binding.search(grants)
            {
                Arc::make_mut(grants).remove(place);
                if grants.is_empty() {
                    all.remove(&subject.name);
                }
            }
        }
    }

    fn grants_like(&mut self, subject: &Subject) -> &mut Grants {
        if subject.is_group {
            &mut self.groups
        } else {
            &mut self.users
        }
    }

    fn grants<'s>(&'s self, user: &'s User) -> impl Iterator<Item = &'s Grant> {
        let groups = user.groups.iter();
        let of_groups = groups.filter_map(|group| self.groups.get(group.as_str()));
        let of_user = self.users.get(user.name.as_str());
        of_user
            .into_iter()
            .chain(of_groups)
            .flat_map(|grants| grants.iter())
    }
}

impl View {
    /// The grants to a user and to their groups; those of the cluster come first.
    pub(super) fn grants<'v>(&'v self, user: &'v User) -> impl Iterator<Item = &'v Grant> {
        let scopes = self.cluster.iter().chain(&self.namespace);
        scopes.flat_map(|scope| scope.grants(user))
    }

    /// The rules of a binding's role.
    pub(super) fn rules_of(&self, binding: &Binding) -> Result<&Arc<[Rule]>, String> {
        self.find(&binding.role_kind, &binding.role, binding.is_of_cluster)
    }

    /// The rules of a role, or upstream's message that there is none.
    pub(super) fn rules(&self, kind: &str, name: &str) -> Result<&Arc<[Rule]>, String> {
        self.find(kind, name, false)
    }

    fn find(&self, kind: &str, name: &str, for_cluster: bool) -> Result<&Arc<[Rule]>, String> {
        let scope = match kind {
            "ClusterRole" => &self.cluster,
            // Validation rejects this, but a tenant's Role must never complete a ClusterRoleBinding.
            "Role" if for_cluster => &None,
            "Role" => &self.namespace,
            _ => return Err(format!("unsupported role reference kind: {kind:?}")),
        };
        let rules = scope.as_ref().and_then(|scope| scope.roles.get(name));
        rules.ok_or_else(|| format!("{}.{GROUP} {name:?} not found", kind.to_ascii_lowercase()))
    }
}

impl Grant {
    pub(super) fn binding(&self) -> &Binding {
        &self.binding
    }

    /// Why a request is allowed.
    pub(super) fn reason(&self) -> String {
        let subject = &self.binding.subjects[self.subject];
        [self.binding.reason.as_str(), &subject.shown].concat()
    }
}

impl Binding {
    fn parse(root: Node<'_>, namespace: &str, name: &str) -> Self {
        let shown = match namespace {
            "" => format!("ClusterRoleBinding {name:?}"),
            namespace => format!("RoleBinding {:?}", format!("{name}/{namespace}")),
        };
        let role_kind = root.text(&["roleRef", "kind"]);
        let role = root.text(&["roleRef", "name"]);
        let subjects = root.get("subjects").into_iter().flat_map(Node::children);
        Self {
            name: name.to_string(),
            is_of_cluster: namespace.is_empty(),
            role_kind: role_kind.to_string(),
            role: role.to_string(),
            reason: format!("RBAC: allowed by {shown} of {role_kind} {role:?} to "),
            subjects: subjects
                .filter_map(|subject| Subject::parse(subject, namespace))
                .collect(),
        }
    }

    /// Its place among the grants of one subject.
    fn search(&self, grants: &[Grant]) -> Result<usize, usize> {
        grants.binary_search_by(|grant| grant.binding.name.cmp(&self.name))
    }
}

impl Subject {
    fn parse(subject: Node<'_>, binding_namespace: &str) -> Option<Self> {
        let (kind, name) = (subject.text(&["kind"]), subject.text(&["name"]));
        // A service account of the binding's own namespace may omit it.
        let namespace = match subject.text(&["namespace"]) {
            "" => binding_namespace,
            namespace => namespace,
        };
        let (name, shown) = match kind {
            "User" | "Group" => (name.to_string(), name.to_string()),
            "ServiceAccount" if !namespace.is_empty() => (
                api::user_name::of_service_account(namespace, name),
                format!("{name}/{namespace}"),
            ),
            _ => return None,
        };
        Some(Self {
            is_group: kind == "Group",
            name: name.into(),
            shown: format!("{kind} {shown:?}"),
        })
    }
}

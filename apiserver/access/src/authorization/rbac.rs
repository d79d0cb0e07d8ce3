//! RBAC: a request looks up the bindings of its user and groups, in the cluster and in its namespace, and compares the
//! rules of their roles.

mod index;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use api::field::aggregate;
use apiserver_protocol::user::User;
use apiserver_storage::Objects;
use apiserver_storage::derived::Derived;

use super::rules::Rule;
use super::{Attributes, Decision, Rules};
use index::{Scopes, View};

/// The group of roles and bindings.
pub const GROUP: &str = "rbac.authorization.k8s.io";

/// Authorizes by roles and bindings.
pub struct Rbac {
    objects: Arc<dyn Objects>,
    index: Derived<Scopes>,
}

impl Rbac {
    /// Each request sees all changes of roles and bindings that `objects` had before it.
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        Self {
            objects,
            index: Derived::default(),
        }
    }

    /// Whether a binding allows it.
    pub fn authorize(&self, attributes: &Attributes<'_>) -> Decision {
        let view = self.view(attributes.namespace);
        let mut errors = Vec::new();
        for grant in view.grants(attributes.user) {
            match view.rules_of(grant.binding()) {
                Ok(rules) if rules.iter().any(|rule| rule.allows(attributes)) => {
                    return Decision::Allow(Cow::Owned(grant.reason()));
                }
                Ok(_) => {}
                Err(error) => errors.push(error),
            }
        }
        // An unreadable binding may be for anybody; an unreadable role matters if a binding lacks its role.
        let namespace = attributes.namespace;
        let roles = (!errors.is_empty()).then_some(("clusterroles", "roles"));
        for (of_cluster, of_namespace) in [("clusterrolebindings", "rolebindings")]
            .into_iter()
            .chain(roles)
        {
            if self.objects.has_unreadable(GROUP, of_cluster, "")
                || !namespace.is_empty()
                    && self.objects.has_unreadable(GROUP, of_namespace, namespace)
            {
                let why = format!("RBAC: some {of_namespace} or {of_cluster} cannot be read");
                return Decision::Failed(Cow::Owned(why));
            }
        }
        match errors.is_empty() {
            true => Decision::NONE,
            false => Decision::NoOpinion(Cow::Owned(format!("RBAC: {}", aggregate(&errors)))),
        }
    }

    /// All rules that apply to a user, everywhere and in a namespace.
    pub fn rules_for(&self, user: &User, namespace: &str) -> Rules {
        let view = self.view(namespace);
        let mut all = Rules::default();
        let mut seen = HashSet::new();
        for grant in view.grants(user) {
            // A binding that names both a user and one of their groups counts once.
            if !seen.insert(std::ptr::from_ref(grant.binding())) {
                continue;
            }
            match view.rules_of(grant.binding()) {
                Ok(rules) => all.rules.extend(rules.iter().cloned()),
                Err(error) => all.errors.push(error),
            }
        }
        all
    }

    /// The rules of a role that a binding in a namespace (empty for the cluster) refers to.
    ///
    /// # Errors
    ///
    /// If there is no such role.
    pub fn role_rules(
        &self,
        kind: &str,
        name: &str,
        namespace: &str,
    ) -> Result<Arc<[Rule]>, String> {
        self.view(namespace).rules(kind, name).cloned()
    }

    fn view(&self, namespace: &str) -> View {
        self.index.read(&*self.objects).view(namespace)
    }
}

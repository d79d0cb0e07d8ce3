//! The kinds that left discovery because their CustomResourceDefinition was deleted.
//!
//! The owners of such a kind cannot be read any more, and their watch may have ended before it showed all deletions.
//! A kind also leaves discovery while its objects exist: if no version is served, or its APIService is removed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::identity::Kind;

/// Long enough to collect the dependents. After it, the kind is like any other unknown one.
const DELETION_TTL: Duration = Duration::from_secs(600);

/// The existing and the recently deleted definitions, by name. Discovery and the watch may report in either order.
#[derive(Default)]
pub(super) struct Definitions(HashMap<String, Definition>);

#[derive(Default)]
struct Definition {
    /// Its kind, while discovery lacks it.
    unserved: Option<Arc<Kind>>,
    deleted_at: Option<Instant>,
}

impl Definitions {
    /// The watch has shown a definition.
    pub(super) fn seen(&mut self, name: &str) {
        self.0.entry(name.into()).or_default().deleted_at = None;
    }

    /// The watch has shown a deletion. Returns the kind, if it has left discovery already.
    pub(super) fn deleted(&mut self, name: &str) -> Option<Arc<Kind>> {
        self.0.retain(|_, one| !one.is_expired());
        let definition = self.0.get_mut(name)?;
        definition.deleted_at = Some(Instant::now());
        definition.unserved.clone()
    }

    /// Sets the kind of a resource that has left discovery, or `None` for one that is in it.
    pub(super) fn set_unserved(&mut self, name: &str, kind: Option<Arc<Kind>>) {
        if let Some(definition) = self.0.get_mut(name) {
            definition.unserved = kind;
        }
    }

    /// The name of the deleted definition of a kind, in any version.
    pub(super) fn deleted_name(&self, kind: &Kind) -> Option<String> {
        self.0.iter().find_map(|(name, one)| {
            let is_deleted = one.deleted_at.is_some() && !one.is_expired();
            (is_deleted && one.unserved.as_ref()?.group_kind() == kind.group_kind())
                .then(|| name.clone())
        })
    }
}

impl Definition {
    fn is_expired(&self) -> bool {
        self.deleted_at
            .is_some_and(|at| at.elapsed() > DELETION_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_deleted_while_discovery_and_the_watch_agree() {
        let (name, kind) = (
            "owners.x.example",
            Arc::new(Kind::new("x.example/v1", "Owner")),
        );
        let is_deleted = |all: &Definitions| {
            all.deleted_name(&Kind::new("x.example/v1beta1", "Owner"))
                .is_some()
        };
        let mut all = Definitions::default();
        all.seen(name);
        assert_eq!(all.deleted(name), None);
        assert!(!is_deleted(&all), "something else may serve the resource");
        all.set_unserved(name, Some(kind.clone()));
        assert!(is_deleted(&all));
        assert_eq!(all.deleted_name(&Kind::new("y.example/v1", "Owner")), None);

        all.seen(name);
        assert!(!is_deleted(&all));
        assert_eq!(all.deleted(name), Some(kind));
        assert!(is_deleted(&all));
        all.0.get_mut(name).unwrap().deleted_at = Some(Instant::now() - DELETION_TTL * 2);
        assert!(!is_deleted(&all));
    }
}

//! `metadata` on the generic path: what the server sets, and what it holds against requests.

use std::collections::HashSet;

use api::doc::{Doc, Id};
use api::metadata::{clear, copy, text};
use api::status::Status;
use apiserver_protocol::error::Outcome;

use super::call::Call;

impl Call<'_> {
    /// Holds a body's namespace against that of the request, and sets it where it is missing.
    ///
    /// # Errors
    ///
    /// If they differ.
    pub fn check_namespace(&self, doc: &mut Doc) -> Outcome<()> {
        let (wanted, found) = (&self.info.namespace, text(doc, "namespace"));
        if self.row.resource().namespaced {
            if found.is_empty() {
                doc.set_path(&["metadata", "namespace"], wanted);
            } else if found != wanted {
                return Err(Status::bad_request(
                    "the namespace of the provided object does not match the namespace sent on the \
                     request",
                )
                .into());
            }
        } else if !found.is_empty() {
            clear(doc, "namespace");
        }
        Ok(())
    }

    /// Holds a body's name and namespace against those of the request.
    ///
    /// # Errors
    ///
    /// If they differ, or the request names an object and its body does not.
    pub fn check_identity(&self, doc: &mut Doc) -> Outcome<()> {
        self.check_namespace(doc)?;
        let (wanted, found) = (&*self.info.name, text(doc, "name"));
        let message = match found {
            _ if wanted.is_empty() || found == wanted => return Ok(()),
            "" => format!(
                "the name of the object ({wanted} based on URL) was undeterminable: name must be \
                 provided"
            ),
            _ => format!(
                "the name of the object ({found}) does not match the name on the URL ({wanted})"
            ),
        };
        Err(Status::bad_request(message).into())
    }

    /// Keeps one of owners that are named twice, and tells the client of it.
    pub fn drop_repeated_owners(&self, doc: &mut Doc, is_admitted: bool) {
        let Some(owners) = doc.find_path(&["metadata", "ownerReferences"]) else {
            return;
        };
        if doc.node(owners).len() < 2 {
            return;
        }
        let mut seen = HashSet::new();
        let all = doc.node(owners).children();
        let repeated: Vec<(Id, String)> = all
            .filter(|owner| !seen.insert(owner.to_string()))
            .map(|owner| (owner.id(), owner.text(&["uid"]).to_string()))
            .collect();
        if repeated.is_empty() {
            return;
        }
        let uids: Vec<&str> = repeated.iter().map(|(_, uid)| &**uid).collect();
        // Upstream looks at a patched object only after admission.
        let when = match is_admitted || self.info.verb == "patch" {
            true => " after mutating admission happens",
            false => "",
        };
        self.warn(format!(
            ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in \
             1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate \
             UID(s) observed: {}",
            uids.join(", ")
        ));
        for (owner, _) in repeated {
            doc.unlink(owners, owner);
        }
    }

    /// Removes what only the server sets on a new object.
    pub(super) fn clear_system_fields(&self, doc: &mut Doc) {
        for key in [
            "uid",
            "creationTimestamp",
            "deletionTimestamp",
            "deletionGracePeriodSeconds",
            "selfLink",
            "generation",
        ] {
            clear(doc, key);
        }
    }

    /// Sets what only the server sets on a new object.
    pub(super) fn set_system_fields(&self, doc: &mut Doc) {
        self.clear_system_fields(doc);
        let [high, low] = [0, 1].map(|half| u128::from(self.random(("uid", half))));
        let uid = uuid::Builder::from_random_bytes(((high << 64) | low).to_be_bytes());
        doc.set_path(&["metadata", "uid"], &uid.into_uuid().to_string());
        doc.set_path(&["metadata", "creationTimestamp"], &self.now);
    }

    /// What a changed object keeps of what it was.
    pub fn keep_system_fields(&self, new: &mut Doc, old: &Doc) {
        copy(new, old, "generation");
        clear(new, "selfLink");
        for key in [
            "uid",
            "creationTimestamp",
            "deletionTimestamp",
            "deletionGracePeriodSeconds",
        ] {
            let is_missing = new
                .root()
                .path(&["metadata", key])
                .is_none_or(|value| value.is_null() || value.as_str() == Some(""));
            // Whatever a client says of times that are set, it cannot mean to change them.
            let was = text(old, key);
            let is_time = key.ends_with("Timestamp") && !was.is_empty();
            if is_missing || (is_time && text(new, key) != was) {
                copy(new, old, key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    /// Whoever rounds a time or writes an old copy back changes nothing by that.
    #[tokio::test]
    async fn what_clients_say_of_times_means_nothing() {
        const MAPS: &str = "/api/v1/namespaces/default/configmaps";
        let server = Server::start().await;
        let body = r#"{"metadata":{"name":"m","finalizers":["a.b/c"]}}"#;
        let made = server.create(MAPS, body).await.ok();
        let one = format!("{MAPS}/m");
        let times = |doc: &api::doc::Doc| {
            ["creationTimestamp", "deletionTimestamp"]
                .map(|key| doc.root().text(&["metadata", key]).to_string())
        };
        let other = r#""creationTimestamp":"2001-02-03T04:05:06Z""#;
        for (method, data) in [("PUT", "1"), ("PATCH", "2")] {
            let body = format!(
                r#"{{"metadata":{{"name":"m","finalizers":["a.b/c"],{other}}},"data":{{"a":"{data}"}}}}"#
            );
            let changed = server.ask(method, &one, &body).await.ok();
            assert_eq!(times(&changed), times(&made));
            assert_eq!(changed.root().text(&["data", "a"]), data);
        }
        let ends = server.ask("DELETE", &one, "").await.ok();
        let body =
            format!(r#"{{"metadata":{{"deletionTimestamp":"2001-02-03T04:05:06Z",{other}}}}}"#);
        let changed = server.ask("PATCH", &one, &body).await.ok();
        assert_eq!(times(&changed), times(&ends));
        assert!(!times(&ends)[1].is_empty());
    }
}

//! Server-side apply of an object that the cache lacks: it is created without reading the store first.
//!
//! The create's transaction compares the key's absence, so a success needs no other proof. Any rejection may be due to
//! an object that the cache has not seen yet, and is checked against the store.

use std::ops::ControlFlow;

use apiserver_protocol::error::Outcome;

use super::Call;
use super::live::Live;
use super::write::{Change, Written};

impl Call<'_> {
    /// Whether the change is a server-side apply of a whole object. Other writes that miss the cache seldom create.
    pub(super) fn is_apply(&self, change: &dyn Change) -> bool {
        change.creates(self) && change.tracks_itself() && self.info.subresource.is_empty()
    }

    /// Creates the object, or returns the existing one, which is to be updated instead.
    pub(super) async fn create_optimistically(
        &self,
        change: &dyn Change,
    ) -> Outcome<ControlFlow<Written, Live>> {
        let status = match self.create_by(change).await {
            Ok(written) => return Ok(ControlFlow::Break(written)),
            // The store is unavailable, and the write may have happened.
            Err(status) if matches!(status.code, 429 | 503 | 504) => return Err(status),
            Err(status) => status,
        };
        let live = self.verified().await?.ok_or(status)?;
        Ok(ControlFlow::Continue(live))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use crate::registry::myself;
    use crate::testing::{PATIENCE, Server};

    const PATH: &str = "/api/v1/namespaces/default/configmaps";

    async fn apply(server: &Server, name: &str, metadata: &str) -> (u16, String) {
        let path = format!("{PATH}/{name}?fieldManager=test");
        let body = format!(
            r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"{metadata}}},"data":{{"applied":"1"}}}}"#
        );
        let headers = [("content-type", "application/apply-patch+yaml")];
        let user = myself();
        let sent = server.send(&user, "PATCH", &path, &headers, body.as_bytes());
        let (parts, body) = timeout(PATIENCE, sent).await.unwrap();
        (parts.status.as_u16(), String::from_utf8_lossy(&body).into())
    }

    #[tokio::test]
    async fn an_apply_that_creates_does_not_read_first() {
        let server = Server::start().await;
        let (other, store) = server.another_with_losses("two").await;
        let _never_released = store.hold_read("/registry/configmaps/default/new");
        assert_eq!(apply(&other, "new", "").await.0, 201);
    }

    #[tokio::test]
    async fn an_apply_updates_an_object_that_the_cache_has_not_seen() {
        let server = Server::start().await;
        let (lagging, store) = server.another_with_losses("two").await;
        // Admission waits for the cache at the first write to a namespace.
        assert_eq!(apply(&lagging, "first", "").await.0, 201);
        store.silence(true);
        // A create would find the name taken in one case, and reject the UID in the other.
        for (name, names_uid) in [("taken", false), ("uid", true)] {
            let body = format!(r#"{{"metadata":{{"name":"{name}"}},"data":{{"old":"1"}}}}"#);
            let created = server.create(PATH, &body).await.ok();
            let uid = format!(r#","uid":"{}""#, api::metadata::text(&created, "uid"));
            let (code, body) = apply(&lagging, name, if names_uid { &uid } else { "" }).await;
            assert_eq!(code, 200, "{body}");
            assert!(body.contains(r#""old":"1""#) && body.contains(r#""applied":"1""#));
        }
        let (code, body) = apply(&lagging, "absent", r#","uid":"1""#).await;
        assert!(code == 409 && body.contains("uid mismatch"), "{body}");
    }
}

//! Rewrites a page of objects with empty merge patches. Such a patch cannot create an object or undo a concurrent
//! update, and the API server writes only if the stored form is stale.

use client::discovery::Resource;
use client::{Key, View, errors};
use futures::{StreamExt, stream};
use kube::Client;
use kube::Error::BuildRequest;
use kube::api::{ListParams, Patch, PatchParams};
use kube::core::{ObjectList, Request};
use serde_json::json;

use super::plan::Phase;
use super::{NAME, Pass};
use crate::metadata::Meta;

/// Small, because an error repeats the page.
const PAGE_SIZE: u32 = 100;
/// Enough to share the store's group commits, and too few to crowd out other clients.
const CONCURRENCY: usize = 4;

/// Errors are to be retried. An unreadable object fails its list, so a pass never gets beyond one.
pub(super) async fn next_page(
    client: &Client,
    resource: &Resource,
    pass: &mut Pass,
) -> kube::Result<Phase> {
    let mut params = ListParams::default().limit(PAGE_SIZE);
    params.continue_token.clone_from(&pass.continue_token);
    let request = Request::new(resource.path("")).list_metadata(&params);
    let listed = client.request(request.map_err(BuildRequest)?).await;
    let page: ObjectList<Meta> = listed.inspect_err(|error| reposition(pass, error))?;
    pass.list_version = pass.list_version.take().or(page.metadata.resource_version);
    let count = page.items.len();
    let mut results = stream::iter(page.items)
        .map(|object| async move { (Key::of(&object), rewrite(client, resource, &object).await) })
        .buffered(CONCURRENCY);
    while let Some((key, result)) = results.next().await {
        match result {
            Err(error) if is_rejection(&error) => {
                return Ok(Phase::Failed(format!(
                    "cannot rewrite {key}: {}",
                    errors::message(&error)
                )));
            }
            other => other?,
        }
    }
    let Some(token) = page.metadata.continue_.filter(|token| !token.is_empty()) else {
        return Ok(Phase::Succeeded);
    };
    pass.continue_token = Some(token);
    pass.migrated += count;
    Ok(Phase::Running(page.metadata.remaining_item_count))
}

/// An expired token comes with one that continues in the latest state. The objects that this misses were created
/// during the pass, so they are current.
pub(super) fn reposition(pass: &mut Pass, error: &kube::Error) {
    if errors::is_gone(error) {
        pass.continue_token =
            errors::status(error).and_then(|status| status.metadata.clone()?.continue_);
        if pass.continue_token.is_none() {
            pass.migrated = 0;
        }
    }
}

async fn rewrite(client: &Client, resource: &Resource, object: &Meta) -> kube::Result<()> {
    let params = PatchParams {
        field_manager: Some(NAME.into()),
        ..PatchParams::default()
    };
    let request = Request::new(resource.path(object.namespace())).patch(
        object.name(),
        &params,
        &Patch::Merge(json!({})),
    );
    let Err(error) = client.request_text(request.map_err(BuildRequest)?).await else {
        return Ok(());
    };
    // A 404 may also be about the namespace, or about a version that is no longer served.
    let details = errors::status(&error).and_then(|status| status.details.as_ref());
    let is_about_object =
        details.is_some_and(|of| of.kind == resource.name && of.name == object.name());
    match errors::is_not_found(&error) && is_about_object {
        true => Ok(()),
        false => Err(error),
    }
}

/// Whether validation or admission rejected the object, so that a retry would not help.
fn is_rejection(error: &kube::Error) -> bool {
    errors::status(error).is_some_and(|status| matches!(status.code, 400 | 403 | 413 | 422))
}

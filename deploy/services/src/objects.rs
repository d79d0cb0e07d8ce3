//! Requests for the API objects that masters own. No finalizer and no `immutable` flag blocks the writes.

use client::errors;
use http::Method;
use http::header::CONTENT_TYPE;
use kube::{Client, Error};
use serde_json::{Value, json};

const LIST_LIMIT: usize = 200;

/// An object; null if it does not exist.
pub(crate) async fn get(api: &Client, path: &str) -> Result<Value, Error> {
    let found = send(api, Method::GET, path, "json", Vec::new()).await;
    Ok(errors::if_found(found)?.unwrap_or_default())
}

/// Lists a collection page by page, and keeps what `select` returns.
pub(crate) async fn list<T>(
    api: &Client,
    path: &str,
    fields: &str,
    select: impl Fn(&Value) -> Option<T>,
) -> Result<Vec<T>, Error> {
    list_where(api, path, &format!("fieldSelector={fields}"), select).await
}

/// As [`list`], with any query.
pub(crate) async fn list_where<T>(
    api: &Client,
    path: &str,
    query: &str,
    select: impl Fn(&Value) -> Option<T>,
) -> Result<Vec<T>, Error> {
    let mut all = Vec::new();
    let first = format!("{path}?limit={LIST_LIMIT}&{query}");
    let get = |url: String| async move { send(api, Method::GET, &url, "json", Vec::new()).await };
    client::dynamic::list(&first, usize::MAX, get, |one| all.extend(select(&one))).await?;
    Ok(all)
}

/// `kind` is the media subtype, such as `merge-patch+json`.
pub(crate) async fn patch(
    api: &Client,
    url: &str,
    kind: &str,
    body: &Value,
) -> Result<Value, Error> {
    send(api, Method::PATCH, url, kind, body.to_string().into()).await
}

/// Deletes an object and removes its finalizers. Returns whether it existed.
pub(crate) async fn delete(api: &Client, path: &str) -> Result<bool, Error> {
    let deleted = send(api, Method::DELETE, path, "json", Vec::new()).await;
    let Some(left) = errors::if_found(deleted)? else {
        return Ok(false);
    };
    if left["metadata"]["finalizers"][0].is_string() {
        let released = json!({"metadata": {"uid": left["metadata"]["uid"], "finalizers": null}});
        errors::if_unchanged(patch(api, path, "merge-patch+json", &released).await)?;
    }
    Ok(true)
}

/// Whether a ConfigMap must be created anew to take other data and keep it.
pub(crate) fn is_locked(map: &Value) -> bool {
    map["immutable"] == true || map["metadata"]["deletionTimestamp"].is_string()
}

/// Gives a ConfigMap this data and no other. `read` is what [`get`] returned. The write has no precondition, so that
/// another writer cannot starve it.
pub(crate) async fn set_data(
    api: &Client,
    path: &str,
    read: &Value,
    data: Value,
) -> Result<(), Error> {
    if read["data"] == data && !is_locked(read) {
        return Ok(());
    }
    let (collection, name) = path.rsplit_once('/').unwrap_or_default();
    let old = &read["metadata"];
    let mut map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "labels": old["labels"], "annotations": old["annotations"]},
    });
    map["data"] = data;
    if is_locked(read) {
        delete(api, path).await?;
    }
    let (method, url) = match read.is_null() || is_locked(read) {
        true => (Method::POST, collection),
        false => (Method::PUT, path),
    };
    let written = send(api, method, url, "json", map.to_string().into()).await;
    written.map(drop)
}

/// An object's `NAMESPACE/NAME`, or its name alone.
pub(crate) fn name(object: &Value) -> String {
    let parts = ["namespace", "name"].map(|field| object["metadata"][field].as_str());
    parts.into_iter().flatten().collect::<Vec<_>>().join("/")
}

/// When an object was created, in Unix seconds.
pub(crate) fn created(object: &Value) -> i64 {
    let text = object["metadata"]["creationTimestamp"].as_str();
    let time = text.unwrap_or_default().parse::<jiff::Timestamp>();
    time.map_or(0, |time| time.as_second())
}

async fn send(
    api: &Client,
    method: Method,
    url: &str,
    kind: &str,
    body: Vec<u8>,
) -> Result<Value, Error> {
    let request = http::Request::builder().method(method).uri(url);
    let request = request.header(CONTENT_TYPE, format!("application/{kind}"));
    api.request(request.body(body).map_err(Error::HttpError)?)
        .await
}

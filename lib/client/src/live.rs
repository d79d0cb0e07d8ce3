//! Requests for views that `kube::Api` cannot serve, because their metadata is [compact](crate::CompactMeta).

use k8s_openapi::Resource;
use kube::Client;
use kube::Error::BuildRequest;
use kube::api::{GetParams, ListParams};
use kube::core::{ObjectList, Request};

use crate::{View, errors, lenient, path};

/// Builds requests for a view's resource in one namespace, or in all.
pub fn request<V: Resource>(namespace: Option<&str>) -> Request {
    let root = if V::GROUP.is_empty() { "api" } else { "apis" };
    let scope = namespace.map(|name| format!("namespaces/{}/", path::escape(name)));
    Request::new(format!(
        "/{root}/{}/{}{}",
        V::API_VERSION,
        scope.unwrap_or_default(),
        V::URL_PATH_SEGMENT
    ))
}

/// As [`path::get_opt`], with the repairs of [`lenient`].
///
/// # Errors
///
/// Those of the request, or that the object cannot be read.
pub async fn get<V: View + Resource>(
    client: &Client,
    namespace: &str,
    name: &str,
) -> kube::Result<Option<V>> {
    let Ok(name) = path::checked(name) else {
        return Ok(None);
    };
    let request = request::<V>(Some(namespace)).get(name, &GetParams::default());
    errors::if_found(lenient::send(client, request.map_err(BuildRequest)?).await)
}

/// As [`lenient::list`].
///
/// # Errors
///
/// Those of the request, or that an object cannot be read.
pub async fn list<V: View + Resource>(
    client: &Client,
    namespace: Option<&str>,
    params: &ListParams,
) -> kube::Result<ObjectList<V>> {
    let request = request::<V>(namespace).list(params);
    lenient::send(client, request.map_err(BuildRequest)?).await
}

//! Resources that are served for old clients, who are told so.

use crate::registry::Row;

/// By their names in the core group, what clients are told. None has a release in which it goes.
const DEPRECATED: [(&str, &str); 2] = [
    (
        "componentstatuses",
        "v1 ComponentStatus is deprecated in v1.19+",
    ),
    (
        "endpoints",
        "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
    ),
];

/// What clients of a resource are told, if it is deprecated.
pub fn warning(row: &Row) -> Option<&str> {
    if let Some(custom) = row.custom() {
        return custom.version().deprecation.as_deref();
    }
    let resource = row.resource();
    let is_it = |known: &&(&str, &str)| known.0 == resource.name && resource.group.is_empty();
    DEPRECATED.iter().find(is_it).map(|known| known.1)
}

#[cfg(test)]
mod tests {
    use http::Request;
    use http_body_util::{BodyExt, Full};
    use tower::Service;

    use crate::registry::myself;
    use crate::testing::Server;

    #[tokio::test]
    async fn clients_and_metrics_tell_of_old_resources() {
        let server = Server::start().await;
        let mut service = server.service(myself());
        for (path, want) in [
            (
                "namespaces/default/endpoints",
                "299 - \"v1 Endpoints is deprecated",
            ),
            (
                "componentstatuses",
                "299 - \"v1 ComponentStatus is deprecated",
            ),
            ("namespaces/default/services", ""),
        ] {
            let request = Request::get(format!("/api/v1/{path}"));
            let request = request.body(Full::<bytes::Bytes>::default()).unwrap();
            let response = service.call(request).await.unwrap();
            let told = response.headers().get("warning");
            let told = told.map_or("", |text| text.to_str().unwrap()).to_string();
            assert!(
                told.starts_with(want) && told.is_empty() == want.is_empty(),
                "{told}"
            );
            response.into_body().collect().await.unwrap();
        }
        let gauge = &server.api.metrics.deprecated;
        let asked = |resource| gauge.of(&["", "v1", resource, "", ""]).get();
        assert_eq!(
            ["endpoints", "componentstatuses", "services"].map(asked),
            [1, 1, 0]
        );
    }
}

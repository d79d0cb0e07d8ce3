//! Converts a backend's `APIResourceList` to entries of the catalog.

use std::collections::BTreeMap;

use api::at::At;
use api::codec::json;
use apiserver_protocol::catalog::{Served, Sub, Text};

/// The resources of a group version, sorted by name.
///
/// # Errors
///
/// If the document is not an `APIResourceList`.
pub(crate) fn parse(document: &[u8], group: &str, version: &str) -> Result<Vec<Served>, String> {
    let doc = json::parse(document.to_vec()).map_err(|error| error.to_string())?;
    let list = At::root(&doc);
    if !list.has("resources") && !list.has("groupVersion") {
        return Err("the response is not an APIResourceList".to_string());
    }
    let mut resources = BTreeMap::new();
    for item in list.get("resources").items() {
        let name = item.get("name").str();
        let (parent, subresource) = name.split_once('/').unwrap_or((name, ""));
        // A subresource may come without its parent, as in the custom metrics API.
        let served = resources.entry(parent).or_insert_with(|| Served {
            name: text(parent),
            namespaced: item.get("namespaced").flag(),
            ..Served::default()
        });
        let kind = text(item.get("kind").str());
        if subresource.is_empty() {
            served.singular = match item.get("singularName").str() {
                "" => kind.to_lowercase().into(),
                singular => text(singular),
            };
            served.list_kind = format!("{kind}List").into();
            served.kind = kind;
            served.namespaced = item.get("namespaced").flag();
            served.verbs = texts(item.get("verbs"));
            served.short_names = texts(item.get("shortNames"));
            served.categories = texts(item.get("categories"));
            continue;
        }
        let (group, version) = match item.get("version").str() {
            "" => (group, version),
            version => (item.get("group").str(), version),
        };
        served.subresources.push(Sub {
            name: text(subresource),
            group: text(group),
            version: text(version),
            kind,
            verbs: texts(item.get("verbs")),
            connect: false,
            takes_path: false,
        });
    }
    Ok(resources.into_values().collect())
}

fn text(text: &str) -> Text {
    text.to_string().into()
}

fn texts(list: At<'_>) -> Vec<Text> {
    list.items().map(|item| text(item.str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subresources_are_attached_in_any_order() {
        let document = br#"{"groupVersion":"a.b/v1","resources":[
            {"name":"things/scale","group":"autoscaling","version":"v1","kind":"Scale","verbs":["get"]},
            {"name":"things","kind":"Thing","namespaced":true,"verbs":["list"]},
            {"name":"pods/requests","kind":"MetricValueList","namespaced":true,"verbs":["get"]}]}"#;
        let [pods, things] = &parse(document, "a.b", "v1").unwrap()[..] else {
            panic!("expected two resources");
        };
        assert!(pods.verbs.is_empty() && pods.namespaced);
        assert_eq!(pods.subresources[0].group, "a.b");
        assert_eq!((&*things.singular, things.namespaced), ("thing", true));
        assert_eq!(things.subresources[0].group, "autoscaling");
    }

    #[test]
    fn other_documents_are_rejected() {
        for document in ["<html>", "[]", r#"{"kind":"Status"}"#] {
            assert!(
                parse(document.as_bytes(), "a.b", "v1").is_err(),
                "{document}"
            );
        }
    }
}

//! Changing some conditions of an object, which leaves the others and their order alone.

use serde_json::{Value, json};

/// What changes conditions in a strategic merge patch of a status. It gives the order as well: without,
/// those that change would come before those that stay.
pub fn patch<'k>(known: impl IntoIterator<Item = &'k str>, mut changed: Vec<Value>) -> Value {
    let known = known.into_iter().map(|kind| json!({"type": kind}));
    let mut order: Vec<Value> = known.collect();
    for condition in &changed {
        let kind = json!({"type": condition["type"]});
        if !order.contains(&kind) {
            order.push(kind);
        }
    }
    // Servers refuse a patch that does not keep to its own order.
    changed.sort_by_key(|one| order.iter().position(|kind| kind["type"] == one["type"]));
    json!({"conditions": changed, "$setElementOrder/conditions": order})
}

#[cfg(test)]
mod tests {
    use api::doc::Doc;

    use super::*;

    #[test]
    fn conditions_stay_in_their_order() {
        let condition = |kind, status| json!({"type": kind, "status": status});
        let changed = [("New", "True"), ("Last", "False"), ("Ready", "False")];
        let changed = changed
            .map(|(kind, status)| condition(kind, status))
            .to_vec();
        let patch = json!({"status": patch(["Old", "Ready", "Last"], changed)});
        let all = ["Old", "Ready", "Last"].map(|kind| condition(kind, "True"));
        let pod = json!({"status": {"conditions": all}}).to_string();
        let mut pod = Doc::literal(&pod);
        let schema = api::schema::kind("", "v1", "Pod").unwrap();
        let patch = Doc::literal(&patch.to_string());
        api::patch::strategic::apply(&mut pod, patch.root(), schema).unwrap();
        let all = pod.root().path(&["status", "conditions"]).unwrap();
        let all = all
            .children()
            .map(|one| (one.text(&["type"]), one.text(&["status"])));
        assert_eq!(
            all.collect::<Vec<_>>(),
            [
                ("Old", "True"),
                ("Ready", "False"),
                ("Last", "False"),
                ("New", "True")
            ]
        );
    }
}

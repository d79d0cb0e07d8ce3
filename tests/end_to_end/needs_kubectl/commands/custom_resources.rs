//! A custom resource from its CRD's creation to its deletion.

use crate::support::Kubectl;

const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget, shortNames: [wd]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
    selectableFields: [{jsonPath: .spec.size}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              size: {type: integer, default: 1, maximum: 10, description: How many there are.}
";

fn widget(name: &str, spec: &str) -> String {
    format!("apiVersion: example.com/v1\nkind: Widget\nmetadata: {{name: {name}}}\nspec: {spec}")
}

pub(super) fn are_served_until_their_crd_is_deleted(kubectl: &Kubectl) {
    kubectl.apply(CRD);
    kubectl.apply(&widget("a", "{}"));
    kubectl.feed(
        &["apply", "--server-side", "-f", "-"],
        &widget("b", "{size: 2}"),
    );
    for (spec, want) in [
        ("{size: 11}", "should be less than or equal to 10"),
        ("{odd: 1}", r#"unknown field "spec.odd""#),
    ] {
        let error = kubectl.feed_refused(&["apply", "-f", "-"], &widget("c", spec));
        assert!(error.contains(want), "{error}");
    }
    kubectl.must(&["scale", "widget", "b", "--replicas=3"]);
    let table = kubectl.must(&["get", "wd"]);
    let cells: Vec<&str> = table.split_whitespace().collect();
    assert_eq!(cells, ["NAME", "SIZE", "a", "1", "b", "3"]);
    let selected = kubectl.must(&["get", "wd", "--field-selector=spec.size=3", "-o", "name"]);
    assert_eq!(selected.trim(), "widget.example.com/b");
    let explained = kubectl.must(&["explain", "widget.spec.size"]);
    assert!(explained.contains("How many there are."), "{explained}");

    // The garbage collector follows owners of the new kind.
    let uid = kubectl.path(&["widget", "a"], "{.metadata.uid}");
    kubectl.apply(&format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: owned\n  \
         ownerReferences: [{{apiVersion: example.com/v1, kind: Widget, name: a, uid: {uid}}}]"
    ));
    kubectl.must(&["delete", "widget", "a"]);
    kubectl.is_gone("configmap/owned");

    kubectl.must(&["delete", "crd", "widgets.example.com"]);
    kubectl.apply(CRD);
    assert_eq!(kubectl.must(&["get", "widgets", "-o", "name"]).trim(), "");
    kubectl.must(&["delete", "crd", "widgets.example.com"]);
}

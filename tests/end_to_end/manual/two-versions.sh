# For docs/workloads/custom-resources.md: a CRD whose storage version is v2, with an object that is stored as v1.
define_widgets() { # STORES_V1 STORES_V2
    kubectl apply -f - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - {name: v1, served: true, storage: $1, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: $2, schema: {openAPIV3Schema: {type: object}}}
END
}

define_widgets true false
kubectl create -f - <<<'{"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "old"}}'
define_widgets false true

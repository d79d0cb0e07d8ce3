# For docs/test/chaos.md and docs/test/testing.md: the project of an operator that marks its one Database as ready.
mkdir -p bin config/crd manifests
echo 'resources: [databases.yaml]' >config/crd/kustomization.yaml
cat >config/crd/databases.yaml <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: databases, kind: Database}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
END
echo '{"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": "sample"}}' >manifests/sample.json
install /dev/stdin bin/manager <<END
#!/bin/sh -e
kubectl patch database sample --type merge --patch '{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}'
exec kubectl get databases --watch
END

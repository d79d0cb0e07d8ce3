# docs/test/testing.md. The tool runs on the site.
# shellcheck source=/dev/null
. "$FIXTURES/operator.sh"
cp config/crd/databases.yaml manifests
printed site --operator

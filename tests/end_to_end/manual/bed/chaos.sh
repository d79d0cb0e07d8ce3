# docs/test/chaos.md. The tool runs on the site.
printed site kubernetes-crashes

three_masters
copy m1 site .kube/config
cp .kube/config admin.conf
# The hosts have no SSH server.
example 'ssh 10.0.0.1' "$PWD/deploy/hosts/bed.sh run m1"
example '--seconds 300' '--seconds 30'
printed site --fault-command
for host in m1 m2 m3; do bed off "$host"; done

# shellcheck source=/dev/null
. "$FIXTURES/operator.sh"
printed site 'export --elle'

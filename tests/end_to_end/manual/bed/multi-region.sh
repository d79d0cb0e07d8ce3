# docs/setup/multi-region.md. Two masters, a witness, a read replica and a node, on one network.
bed add m1 m2 witness replica n1
for number in 1 2 3 4; do example "10.$number.0.1" "10.0.0.$number"; done
printed m1 'trireme init'
on m1 'trireme kubeconfig --output ~/.kube/config'
example_credentials
printed m2 '--region b'
printed n1 'a node'
bed off n1

printed site 'trireme dev' foreground 'grep -x ready output'

background m1 'kubectl proxy'
retry m1 'curl --fail http://127.0.0.1:8001/version'
printed m1 max-staleness >pods.json
grep PodList pods.json

printed witness 'systemctl enable'
retry m1 'trireme status | grep "3 of 3 voters"'
printed replica --read-replica

# The page joins a node in region b, and fences region a.
on m1 'kubectl label node n1 --overwrite topology.kubernetes.io/region=a'
await_node n1 NotReady
printed m1 'region fence'
on m1 'kubectl describe node n1 | grep out-of-service'
printed m1 'region unfence'
on m1 '! kubectl describe node n1 | grep out-of-service'

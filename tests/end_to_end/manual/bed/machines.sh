# docs/setup/machines.md. One master, which is set up three times, and a node.
bed add m1 n1
printed m1 'token create --master'
on m1 'kubectl get namespaces; trireme reset --yes'

on m1 'mkdir pki; echo "event-ttl: 2h" >settings.yaml'
on m1 'openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=own -keyout pki/ca.key -out pki/ca.crt'
printed m1 --authorities
start_master
on m1 'curl --fail --cacert pki/ca.crt https://10.0.0.1:6443/version'
printed m1 'trireme reset' confirm reset

init
example_credentials
printed n1 'trireme join'

on m1 'ip address add 10.0.0.9/24 dev eth0'
printed m1 'systemctl start'
retry m1 'trireme status | grep 10.0.0.9:6443'
on m1 'trireme kubeconfig --output ~/.kube/config'
on n1 'trireme reconnect https://10.0.0.9:6443'

printed m1 load-balancer-pools
# With its agent stopped, the node announces nothing itself. Its credentials are those of a kubelet.
on n1 'systemctl stop trireme-node; install -D /etc/trireme/node.kubeconfig /etc/kubernetes/kubelet.conf'
on m1 'kubectl create service loadbalancer web --tcp 80'
printed n1 --announce-as background
retry site 'busybox arping -c 1 -I site 10.0.0.200'

# No provider listens, so this shows only that the manager starts and leads.
on m1 'kubectl delete service web; trireme config unset load-balancer-pools'
printed m1 cloud-controller-manager foreground 'grep "acquired the leader lease" output'

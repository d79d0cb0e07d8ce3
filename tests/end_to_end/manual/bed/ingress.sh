# docs/workloads/ingress.md. Traefik's image is imported beforehand, so nothing is pulled.
bed add m1
# shellcheck source=/dev/null
. "$FIXTURES/traefik.sh"
bed import traefik.tar m1
printed m1 'trireme init'
on m1 'trireme kubeconfig --output ~/.kube/config; trireme config set ingress=none vip=10.0.0.100'
printed m1 ingress=traefik
example '--nodes 1' '--nodes 1 --images traefik.tar'
printed site 'trireme dev' foreground 'grep -x ready output; curl --max-time 5 http://10.243.0.11 | grep 404'

run_pod default hello --command -- sh -c "'echo hello >/tmp/index.html; httpd -f -h /tmp'"
on m1 'kubectl expose pod hello --port 80'
on m1 'openssl req -x509 -newkey ed25519 -nodes -subj /CN=hello -addext subjectAltName=DNS:hello.example.com -keyout tls.key -out tls.crt'
printed m1 'get ingress'
printed m1 curl retry
printed m1 externalIPs
retry site 'curl --max-time 5 --header Host:hello.example.com http://10.0.0.100 | grep -x hello'
printed m1 'redirect to HTTPS'
retry site 'curl --max-time 5 --head http://10.0.0.100 | grep "Location: https://10.0.0.100/"'

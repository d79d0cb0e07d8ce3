# A server that responds on port 8000+N with N, the host, the path and the client's address.
# It avoids the node that loses power, whose endpoint would get requests until the node is NotReady.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: echo}
spec:
  selector: {matchLabels: {app: echo}}
  template:
    metadata: {labels: {app: echo}}
    spec:
      nodeSelector: {kubernetes.io/hostname: m3}
      volumes: [{name: usr, hostPath: {path: /usr}}]
      containers:
        - name: echo
          image: trireme.local/bed:1
          readinessProbe: {tcpSocket: {port: 8010}, periodSeconds: 2, timeoutSeconds: 30}
          volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}]
          command: [/usr/bin/python3, -c]
          args:
            - |
              import http.server, socketserver, threading

              class Handler(http.server.BaseHTTPRequestHandler):
                  def do_GET(self):
                      number = self.server.server_address[1] - 8000
                      self.send_response(200)
                      self.end_headers()
                      self.wfile.write(f"{number} {self.headers['Host']}{self.path} {self.headers['X-Real-Ip']}".encode())

              for port in range(8000, 8011):
                  threading.Thread(target=socketserver.ThreadingTCPServer(("", port), Handler).serve_forever).start()
              threading.Event().wait()
---
# The policy of docs/workloads/ingress.md.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: from-traefik}
spec:
  podSelector: {matchLabels: {app: echo}}
  ingress:
    - from:
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
          podSelector: {matchLabels: {app.kubernetes.io/name: traefik}}

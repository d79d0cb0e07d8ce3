# A webhook that labels new Secrets with the name of its node. It runs the host's Python.
apiVersion: v1
kind: Pod
metadata: {name: hook, labels: {app: hook}}
spec:
  nodeName: $NODE
  volumes:
    - {name: usr, hostPath: {path: /usr}}
    - {name: tls, secret: {secretName: hook}}
  containers:
    - name: hook
      image: trireme.local/bed:1
      readinessProbe: {tcpSocket: {port: 8443}, periodSeconds: 2}
      volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: tls, mountPath: /tls}
      command: [/usr/bin/python3, -c]
      args:
        - |
          import base64, http.server, json, ssl

          class Handler(http.server.BaseHTTPRequestHandler):
              def do_POST(self):
                  review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                  patch = b'[{"op": "add", "path": "/metadata/labels", "value": {"seen-on": "$NODE"}}]'
                  review["response"] = {"uid": review.pop("request")["uid"], "allowed": True,
                                        "patchType": "JSONPatch", "patch": base64.b64encode(patch).decode()}
                  body = json.dumps(review).encode()
                  self.send_response(200)
                  self.send_header("Content-Type", "application/json")
                  self.send_header("Content-Length", len(body))
                  self.end_headers()
                  self.wfile.write(body)

          tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
          tls.load_cert_chain("/tls/tls.crt", "/tls/tls.key")
          server = http.server.ThreadingHTTPServer(("", 8443), Handler)
          server.socket = tls.wrap_socket(server.socket, server_side=True)
          server.serve_forever()
---
apiVersion: v1
kind: Service
metadata: {name: hook}
spec:
  selector: {app: hook}
  ports: [{port: 443, targetPort: 8443}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: hook}
webhooks:
  - name: hook.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 5
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]
    clientConfig:
      service: {namespace: default, name: hook}
      caBundle: $CA

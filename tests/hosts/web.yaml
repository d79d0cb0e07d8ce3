# A template for `serve_on` in common.sh.
apiVersion: v1
kind: Pod
metadata:
  name: web-NODE
  labels: {app: web-NODE}
spec:
  nodeSelector: {kubernetes.io/hostname: NODE}
  terminationGracePeriodSeconds: 1
  containers:
    - name: web
      image: trireme.local/bed:1
      # As PID 1, httpd would ignore SIGTERM and delay a reboot by 90 s.
      command: [sh, -ec, "hostname >/tmp/index.html; httpd -p 8080 -h /tmp; exec /pause"]
      readinessProbe:
        httpGet: {port: 8080}
        timeoutSeconds: 10
---
apiVersion: v1
kind: Service
metadata: {name: web-NODE}
spec:
  type: NodePort
  selector: {app: web-NODE}
  ports: [{port: 80, targetPort: 8080}]

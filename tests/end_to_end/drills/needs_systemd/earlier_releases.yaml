apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: phases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: phases, kind: Phase}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
---
apiVersion: v1
kind: Secret
metadata: {name: page}
stringData: {index.html: hello}
---
# Its containers must never restart.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: trireme.local/bed:1
          command: [httpd, -f, -p, "8080", -h, /www]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
          volumeMounts:
            - {name: page, mountPath: /www}
      volumes:
        - {name: page, secret: {secretName: page}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
---
# Its pod is replaced in each phase.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: db
          image: trireme.local/bed:1
          volumeMounts:
            - {name: data, mountPath: /data, subPath: db}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Namespace
metadata: {name: agents}
---
# Pod Security would reject its pods.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: agents}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      hostPID: true
      containers:
        - {name: agent, image: "trireme.local/bed:1"}

# One round of churn.rs, which replaces ROUND with a name that it never uses again.
apiVersion: v1
kind: Namespace
metadata: {name: ROUND}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.ROUND.example.com}
spec:
  group: ROUND.example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            round: {type: string, x-kubernetes-validations: [{rule: "self == 'ROUND'"}]}
---
apiVersion: v1
kind: Secret
metadata: {name: page}
stringData: {index.html: ROUND}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {}}]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: trireme.local/bed:1
          command: [httpd, -f, -v, -p, "8080", -h, /www]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}
          volumeMounts:
            - {name: page, mountPath: /www}
            - {name: data, mountPath: /data, subPath: web}
            - {name: scratch, mountPath: /scratch}
      volumes:
        - {name: page, secret: {secretName: page}}
        - {name: scratch, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
# Load for the masters alone: these pods fit no node.
apiVersion: apps/v1
kind: Deployment
metadata: {name: pending}
spec:
  replicas: 100
  selector: {matchLabels: {app: pending}}
  template:
    metadata: {labels: {app: pending}}
    spec:
      nodeSelector: {round: ROUND}
      containers: [{name: pause, image: trireme.local/bed:1}]

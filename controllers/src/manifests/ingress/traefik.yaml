# The objects of `ingress: traefik`, in the order in which they are applied. plan.rs adds the ownership label, and
# everything that depends on the settings or on other objects.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "trireme:traefik"}
rules:
- {apiGroups: [""], resources: [nodes, secrets, services], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingressclasses, ingresses], verbs: [get, list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "trireme:traefik"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "trireme:traefik"}
subjects:
- {kind: ServiceAccount, name: traefik, namespace: kube-system}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: traefik, namespace: kube-system}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: traefik, app.kubernetes.io/instance: trireme}
  # Only a node's own pod sees the client's address, so the new one must run before the old one stops.
  updateStrategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  minReadySeconds: 2
  template:
    metadata:
      labels: {app.kubernetes.io/name: traefik, app.kubernetes.io/instance: trireme}
    spec:
      serviceAccountName: traefik
      # Root on a node has the token of its pods, and this one reads all Secrets. A node can set neither label.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - {key: node-role.kubernetes.io/control-plane, operator: Exists}
              - {key: node-restriction.kubernetes.io/ingress, operator: DoesNotExist}
            - matchExpressions:
              - {key: node-restriction.kubernetes.io/ingress, operator: In, values: ["true", kept]}
      priorityClassName: system-cluster-critical
      # The variables for the Service would have the prefix of Traefik's options.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: traefik
        image: traefik:v3.7.1
        # Variables merge by name, unlike arguments, so options that users add survive an apply.
        env:
        - {name: TRAEFIK_GLOBAL_CHECKNEWVERSION, value: "false"}
        - {name: TRAEFIK_GLOBAL_SENDANONYMOUSUSAGE, value: "false"}
        - {name: TRAEFIK_LOG_NOCOLOR, value: "true"}
        - {name: TRAEFIK_PING, value: "true"}
        - {name: TRAEFIK_ENTRYPOINTS_TRAEFIK_ADDRESS, value: ":8080"}
        - {name: TRAEFIK_ENTRYPOINTS_WEB_ADDRESS, value: ":8000"}
        - {name: TRAEFIK_ENTRYPOINTS_WEBSECURE_ADDRESS, value: ":8443"}
        - {name: TRAEFIK_ENTRYPOINTS_WEBSECURE_HTTP_TLS, value: "true"}
        - {name: TRAEFIK_PROVIDERS_KUBERNETESINGRESS_INGRESSENDPOINT_PUBLISHEDSERVICE, value: kube-system/traefik}
        # Without it, the prefix /foo matches /foobar.
        - {name: TRAEFIK_PROVIDERS_KUBERNETESINGRESS_STRICTPREFIXMATCHING, value: "true"}
        # Without it, requests for a Service that has no endpoints go to the backend of a shorter path.
        - {name: TRAEFIK_PROVIDERS_KUBERNETESINGRESS_ALLOWEMPTYSERVICES, value: "true"}
        ports:
        - {name: web, containerPort: 8000}
        - {name: websecure, containerPort: 8443}
        - {name: ping, containerPort: 8080}
        # The ping succeeds before the routes are loaded, hence the delay.
        readinessProbe:
          httpGet: {path: /ping, port: ping}
          initialDelaySeconds: 3
          periodSeconds: 5
          timeoutSeconds: 5
        livenessProbe:
          httpGet: {path: /ping, port: ping}
          timeoutSeconds: 5
          failureThreshold: 6
        # Connections keep arriving until the node has removed the endpoint.
        lifecycle:
          preStop:
            sleep: {seconds: 5}
        resources:
          requests: {cpu: 50m, memory: 64Mi}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
          readOnlyRootFilesystem: true
        volumeMounts:
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: tmp, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: kube-system}
spec:
  type: LoadBalancer
  loadBalancerClass: trireme.io/node-addresses
  allocateLoadBalancerNodePorts: false
  # Preserves the client's address.
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  selector: {app.kubernetes.io/name: traefik, app.kubernetes.io/instance: trireme}
  ports:
  - {name: web, port: 80, targetPort: web}
  - {name: websecure, port: 443, targetPort: websecure}
---
# Ports 80 and 443 of the other nodes. Its ports and source ranges are copied from the Service above.
apiVersion: v1
kind: Service
metadata:
  name: traefik-forward
  namespace: kube-system
  annotations: {lb.trireme.io/forwards-for: traefik}
spec:
  type: LoadBalancer
  loadBalancerClass: trireme.io/node-addresses
  allocateLoadBalancerNodePorts: false
  ipFamilyPolicy: PreferDualStack
  selector: {app.kubernetes.io/name: traefik, app.kubernetes.io/instance: trireme}

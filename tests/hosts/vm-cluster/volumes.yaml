apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data: {key: config}
---
apiVersion: v1
kind: Secret
metadata: {name: secret}
stringData: {key: secret}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: claim}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: volumes}
spec:
  nodeSelector: {kubernetes.io/hostname: vm2}
  terminationGracePeriodSeconds: 1
  containers:
    - name: volumes
      image: trireme.local/bed:1
      resources: {limits: {memory: 128Mi}}
      volumeMounts:
        - {name: config, mountPath: /config}
        - {name: secret, mountPath: /secret}
        - {name: projected, mountPath: /projected}
        - {name: sub-file, mountPath: /sub-file, subPath: key}
        - {name: sub-dir, mountPath: /sub-dir, subPath: a/b}
        - {name: empty, mountPath: /empty}
        - {name: memory, mountPath: /memory}
        - {name: claim, mountPath: /claim}
        - {name: host, mountPath: /host}
  volumes:
    - {name: config, configMap: {name: config}}
    - {name: secret, secret: {secretName: secret}}
    - {name: projected, projected: {sources: [{secret: {name: secret}}]}}
    # The subPaths have volumes of their own, so that no other mount relabels them.
    - {name: sub-file, secret: {secretName: secret}}
    - {name: sub-dir, emptyDir: {}}
    - {name: empty, emptyDir: {}}
    - {name: memory, emptyDir: {medium: Memory}}
    - {name: claim, persistentVolumeClaim: {claimName: claim}}
    - {name: host, hostPath: {path: /srv/host, type: Directory}}
---
apiVersion: v1
kind: Pod
metadata: {name: terminates}
spec:
  nodeSelector: {kubernetes.io/hostname: vm1}
  restartPolicy: Never
  containers:
    - name: terminates
      image: trireme.local/bed:1
      command: [sh, -c, "echo logged; echo finished >/dev/termination-log"]

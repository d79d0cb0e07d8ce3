# Of the guest's 2 GiB it leaves less than the eviction threshold, but enough to avoid the OOM killer.
apiVersion: v1
kind: Pod
metadata: {name: hog}
spec:
  nodeSelector: {kubernetes.io/hostname: vm1}
  restartPolicy: Never
  containers:
    - name: hog
      image: trireme.local/bed:1
      command: [sh, -ec, "dd if=/dev/zero of=/memory/file bs=1M count=1200; exec /pause"]
      volumeMounts: [{name: memory, mountPath: /memory}]
  volumes: [{name: memory, emptyDir: {medium: Memory}}]

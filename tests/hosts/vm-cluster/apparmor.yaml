# Both containers have the capability to mount, so only the profile makes a difference.
apiVersion: v1
kind: Pod
metadata: {name: apparmor}
spec:
  nodeSelector: {kubernetes.io/hostname: vm2}
  containers:
    - name: default
      image: trireme.local/bed:1
      securityContext:
        capabilities: {add: [SYS_ADMIN]}
    - name: unconfined
      image: trireme.local/bed:1
      securityContext:
        capabilities: {add: [SYS_ADMIN]}
        appArmorProfile: {type: Unconfined}

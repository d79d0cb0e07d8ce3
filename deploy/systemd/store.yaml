# /etc/trireme/store.yaml: the settings of a store member. docs/reference/settings.md lists all of them with
# their defaults; `trireme store --help` does too. Each can also be a variable (TRIREME_DATA_DIR) or a
# flag (--data-dir).

name: master-1
data-dir: /var/lib/trireme/store

listen-client-urls: https://10.0.0.1:2379
listen-peer-urls: https://10.0.0.1:2380

# The founding members. A member that joins later has, in place of this,
#   join: https://10.0.0.1:2380
initial-cluster:
  - master-1=https://10.0.0.1:2380
  - master-2=https://10.0.0.2:2380
  - master-3=https://10.0.0.3:2380

cert-file: /etc/trireme/pki/server.crt
key-file: /etc/trireme/pki/server.key
trusted-ca-file: /etc/trireme/pki/ca.crt
peer-cert-file: /etc/trireme/pki/peer.crt
peer-key-file: /etc/trireme/pki/peer.key
peer-trusted-ca-file: /etc/trireme/pki/peer-ca.crt

quota-backend-bytes: 16GiB
log-format: json

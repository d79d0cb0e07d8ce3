# Scrapes the masters of one cluster. Paths are relative to this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
# The rules and the dashboard select the jobs whose names begin with "trireme": use one job for each cluster.
- job_name: trireme
  scheme: https
  authorization: {credentials_file: token}
  tls_config: {ca_file: api-ca.crt}
  static_configs:
  # Every master, by its own address. Discovery would drop a master that is down, and its alert with it.
  - targets: ["10.0.0.1:6443", "10.0.0.2:6443", "10.0.0.3:6443"]

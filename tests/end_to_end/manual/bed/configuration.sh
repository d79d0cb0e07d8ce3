# docs/operate/configuration.md. One master, which restarts for each change.
bed add m1
init
on m1 'echo secret,jane,1 >tokens.csv; echo "max-requests-inflight: 500" >settings.yaml'
printed m1 'config validate'
printed m1 'config diff' exits 1
printed m1 'config set -f'
on m1 'trireme config get event-ttl | grep 2h; trireme config get max-requests-inflight | grep 500'
printed m1 'config unset'
on m1 'trireme config get event-ttl | grep 1h'

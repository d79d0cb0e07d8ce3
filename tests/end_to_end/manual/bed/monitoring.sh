# docs/operate/monitoring.md. Prometheus scrapes one master with the files of the package.
bed add m1
init
on m1 'cp /usr/share/trireme/monitoring/* .'
example "\$EDITOR" "sed -i 's/targets: .*/targets: [10.0.0.1:6443]/'"
printed m1 EDITOR
printed m1 --config.file foreground "curl http://127.0.0.1:9090/api/v1/targets | grep '\"health\":\"up\"'"

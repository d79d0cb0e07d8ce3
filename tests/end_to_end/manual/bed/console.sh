# docs/operate/console.md. The console on a master serves the link that it prints.
bed add m1
init
on m1 'trireme kubeconfig --user viewer --output viewer.yaml'
printed m1 viewer.yaml foreground 'grep -o "http://127.0.0.1:[^ ]*" output | xargs curl --fail'

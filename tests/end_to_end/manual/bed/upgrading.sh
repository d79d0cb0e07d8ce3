# docs/operate/upgrading.md. A master and a node get the same binary under another version.
bed add m1 n1
init
join_node n1
deploy/hosts/test-package.sh "$(command -v trireme)" newer .
copy site m1 SHA256SUMS trireme_*.deb
printed m1 'systemctl restart'
on n1 'trireme --version | grep "(new"'
printed m1 'trireme status' retry
printed m1 'upgrade finalize'

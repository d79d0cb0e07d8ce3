# docs/setup/installing.md. The packages are those of the binary under test.
bed add m1
on m1 'dpkg --purge trireme'
COMPRESSION=1 deploy/package.sh "$(command -v trireme)" .
copy site m1 SHA256SUMS trireme_*.deb trireme-*.tar.gz
printed m1 'tar -C'
on m1 '/usr/bin/trireme --version; /usr/local/bin/trireme --version'

# For deploy/package.sh, which defines `release_version`, `glibc` and `tree`.

# The programs keep their symbols, and `upgrade apply` compares their checksums.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost trireme
%global clamp_mtime_to_source_date_epoch 1
%global use_source_date_epoch_as_buildtime 1

Name: trireme
Version: %{release_version}
Release: 1
Summary: Kubernetes and etcd in one binary
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= %{glibc}
# `upgrade apply` unpacks the next release with it.
Requires: tar
Suggests: containernetworking-plugins, iptables-nft, wireguard-tools, nfs-utils, container-selinux

%description
A highly available Kubernetes cluster: the store, API server, controllers,
scheduler and node agent. Installing or upgrading it starts and restarts nothing.

%install
cp --archive --link "%{tree}/usr" "%{buildroot}"

%post
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files
/usr/bin/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/doc/trireme
/usr/share/fish/vendor_completions.d/*
/usr/share/man/man1/*
/usr/share/trireme
/usr/share/zsh/site-functions/*

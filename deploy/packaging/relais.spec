# deploy/release builds this package from the archive's contents, and defines relais_version, tree and deploy.

# The binary is already stripped. Every version of rpm can read gzip.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: relais
Version: %{relais_version}
Release: 1
Summary: Job dispatcher for a cluster of machines, with automatic failover
License: MIT OR Apache-2.0
Requires(pre): /usr/sbin/useradd
Requires(post): coreutils, gawk, grep, util-linux
Suggests: podman
Provides: user(relais), group(relais)

%description
Relais is one program: it needs no database, no broker and no shared disk.
Jobs are submitted over HTTP to any node, and survive the loss of machines.

%install
mkdir -p %{buildroot}
cd %{buildroot}
install -D -t usr/bin %{tree}/relais
install -D -m 644 -t etc/relais %{deploy}/debian/relais.toml
install -D -m 644 -t usr/lib/systemd/system %{deploy}/systemd/relais.service
install -D -m 644 -t usr/share/relais %{deploy}/debian/isolated.conf %{deploy}/debian/postinst
install -D -m 644 -t usr/share/man/man1 %{tree}/man/*
install -D -m 644 -t usr/share/licenses/relais %{tree}/LICENSE-* %{tree}/NOTICES.txt
install -D -m 644 %{tree}/completions/bash usr/share/bash-completion/completions/relais
install -D -m 644 %{tree}/completions/zsh usr/share/zsh/site-functions/_relais
install -D -m 644 %{tree}/completions/fish usr/share/fish/vendor_completions.d/relais.fish

%pre
getent group relais >/dev/null || groupadd --system relais
getent passwd relais >/dev/null || useradd --system --gid relais --home-dir /var/lib/relais --shell /sbin/nologin relais

%post
[ ! -d /run/systemd/system ] || systemctl daemon-reload
# The Debian package's script sets up podman, and lets the old node's jobs finish during an upgrade.
if [ "$1" = 1 ]; then
    sh /usr/share/relais/postinst configure
else
    sh /usr/share/relais/postinst configure upgrade
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now relais.service
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files
%dir /etc/relais
%config(noreplace) %attr(640, root, relais) /etc/relais/relais.toml
%license /usr/share/licenses/relais
/usr/bin/relais
/usr/lib/systemd/system/relais.service
/usr/share/relais
/usr/share/man/man1/*
/usr/share/bash-completion/completions/relais
/usr/share/zsh/site-functions/_relais
/usr/share/fish/vendor_completions.d/relais.fish

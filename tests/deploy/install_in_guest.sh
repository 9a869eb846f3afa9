#!/usr/bin/env bash
# Installs the release file of the form $1 as docs/start/install.md says, runs a workflow, and removes it again.
set -euo pipefail
files=${GUEST_PACKAGES:?only the guest may run this}/release
cd "$(mktemp --directory)"

run_workflow() {
    relais apply first
    relais run first-report --follow | grep -E 'Hello, the disk has [0-9]+ MB free'
}

remove_rpm() {
    rpm --erase relais
    [ "$(systemctl is-active relais)" = inactive ]
    rm -r /var/lib/relais
    userdel relais
}

remove_archive() {
    systemctl disable --now relais
    rm -r /etc/systemd/system/relais.service /usr/local/bin/relais /srv/relais
    systemctl daemon-reload
}

case $1 in
deb)
    trap 'dpkg --purge relais' EXIT
    dpkg --install "$files"/*.deb
    ;;
rpm)
    trap remove_rpm EXIT
    # On Debian, rpm does not know which other packages are installed.
    rpm --install --nodeps "$files"/*.rpm
    ;;
archive)
    trap remove_archive EXIT
    tar xf "$files"/*.tar.gz
    install relais-*/relais /usr/local/bin/
    install --directory /srv/relais
    (cd /srv/relais && relais start --print-unit) >/etc/systemd/system/relais.service
    systemctl daemon-reload
    ;;
esac

systemctl enable --now relais
relais init first
run_workflow

if [ "$1" = rpm ]; then
    old_node=$(systemctl show --property MainPID relais)
    rpm --reinstall --nodeps "$files"/*.rpm
    [ "$(systemctl show --property MainPID relais)" != "$old_node" ]
    run_workflow
fi

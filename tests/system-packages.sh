#!/bin/sh
# Installs the Debian packages that some tests need. Without root or apt it says so and leaves; those tests then
# skip by name. With the argument `soak`, it also installs Rails, and what builds and runs the container image.
set -u
wanted="bubblewrap iptables nftables strace iproute2 xfsprogs faketime dbus gnome-keyring libsecret-tools openssh-client postgresql-15 libpostgresql-jdbc-java pebble chromium prometheus prometheus-alertmanager influxdb curl nginx tinyproxy-bin coturn varnish"
[ "${1-}" != soak ] || wanted="$wanted podman netavark aardvark-dns buildah runc debootstrap ruby-activerecord ruby-railties ruby-pg openssh-server"
# A virtual machine with systemd, for tests/acceptance/test_systemd.py.
[ "${1-}" != soak ] || wanted="$wanted user-mode-linux systemd libpam-systemd e2fsprogs procps"
# These programs are not in Debian. Their tests skip unless micromamba is there to install conda-forge's builds.
from_conda_forge() {
    prefix="${XDG_CACHE_HOME:-$HOME/.cache}/freecloud-tests/$1"
    [ -x "$prefix/bin/$1" ] || micromamba create -qy -p "$prefix" --override-channels -c conda-forge "$2" || echo "could not install: $2" >&2
}
if [ "${1-}" = soak ] && command -v micromamba >/dev/null 2>&1; then
    from_conda_forge cockroach go-cockroach
    from_conda_forge k6 k6
    from_conda_forge opensearch opensearch
    from_conda_forge aws awscli
    from_conda_forge rclone rclone
    from_conda_forge restic restic
    from_conda_forge garage garage
    from_conda_forge docker-compose docker-compose
    from_conda_forge actionlint actionlint
    from_conda_forge etcd etcd
    from_conda_forge kubectl kubernetes-client
    from_conda_forge kube-apiserver kubernetes-server
fi
command -v npm >/dev/null 2>&1 || wanted="$wanted npm"
missing=""
for package in $wanted; do
    dpkg -s "$package" 2>/dev/null | grep -q '^Status: .* installed$' || missing="$missing $package"
done
[ -z "$missing" ] && exit 0
if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null 2>&1; then
    echo "not installed, tests that need them will skip:$missing" >&2
    exit 0
fi
export DEBIAN_FRONTEND=noninteractive
# PostgreSQL's package would start a server for the whole machine; tests start their own (tests/postgres.py).
without_cluster() {
    case "$missing" in *postgresql*) ;; *) return 0 ;; esac
    apt-get install -qq -y --no-install-recommends postgresql-common || return 1
    sed -i 's/^#\?create_main_cluster.*/create_main_cluster = false/' /etc/postgresql-common/createcluster.conf
}
# The same goes for the other servers. A masked service stays stopped when its package is installed.
without_services() {
    [ -d /run/systemd/system ] || return 0
    for service in nginx coturn influxdb prometheus-alertmanager varnish; do
        case "$missing " in *" $service "*) systemctl mask --quiet "$service" || return 1 ;; esac
    done
    case "$missing " in *" openssh-server "*) systemctl mask --quiet ssh.service ssh.socket || return 1 ;; esac
}
install() { without_cluster && without_services && apt-get install -qq -y --no-install-recommends $missing; }
install >/dev/null 2>&1 || { apt-get update -qq && install; } >/dev/null 2>&1 || echo "could not install:$missing" >&2
exit 0

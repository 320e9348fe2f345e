#!/bin/sh
# Installs the Debian 12 or 13 packages that `make integration`, `nightly` or `soak` needs; the argument names
# the target. Without root, or with SKIP_PACKAGES=1, it only lists what is missing, and the tests that need it skip.
# The tests start their own servers, so a new package's services are neither started nor enabled. No setting of the
# machine is changed for that: the packages' scripts find without-services.sh first on their PATH.
set -u
target=${1-integration}
case $target in
    integration | nightly | soak) ;;
    *) echo "usage: $0 integration|nightly|soak" >&2 && exit 2 ;;
esac
wanted=""
if [ "$target" = soak ]; then
    # An arm64 machine, for tests/acceptance/test_arm64.py. The rest is the same as for nightly.
    wanted="qemu-system-arm mmdebstrap kmod cpio" target=nightly
fi
wanted="$wanted git bubblewrap iptables nftables strace iproute2 xfsprogs faketime dbus gnome-keyring libsecret-tools"
wanted="$wanted openssh-client libpostgresql-jdbc-java pebble chromium prometheus prometheus-alertmanager influxdb"
wanted="$wanted curl nginx tinyproxy-bin coturn varnish knot dnsmasq-base"
# Containers, and a registry and a small image for their tests.
wanted="$wanted buildah skopeo runc slirp4netns uidmap catatonit netavark docker-registry busybox-static"
wanted="$wanted keepalived openssh-server"
# For the apps that tests deploy, which see only the programs under /usr. The project's own tools need Node.js 26.
[ -x /usr/bin/npm ] || wanted="$wanted npm"
[ -x /usr/bin/javac ] || wanted="$wanted default-jdk-headless"
# The server's package is named after its version, which differs between releases of Debian.
ls /usr/lib/postgresql/*/bin/postgres >/dev/null 2>&1 || wanted="$wanted postgresql"
if [ "$target" = nightly ]; then
    wanted="$wanted podman aardvark-dns debootstrap ruby-activerecord ruby-railties ruby-pg redis-server"
    # A virtual machine with systemd, for tests/acceptance/test_systemd.py.
    wanted="$wanted user-mode-linux systemd libpam-systemd e2fsprogs procps"
fi
fail() {
    echo "$1" >&2
    echo "To run the tests without these programs, set SKIP_PACKAGES=1." >&2
    exit 1
}
# These programs are not in Debian. Their tests skip unless micromamba is there to install conda-forge's builds.
from_conda_forge() {
    prefix="${XDG_CACHE_HOME:-$HOME/.cache}/freecloud-tests/$1"
    [ ! -x "$prefix/bin/$1" ] || return 0
    echo "installing from conda-forge into $prefix: $2"
    micromamba create -qy -p "$prefix" --override-channels -c conda-forge "$2" || fail "could not install: $2"
}
if [ "$target" = nightly ] && [ -z "${SKIP_PACKAGES-}" ] && command -v micromamba >/dev/null 2>&1; then
    from_conda_forge cockroach go-cockroach
    from_conda_forge gitea gitea
    from_conda_forge k6 k6
    from_conda_forge syncthing syncthing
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
missing=""
for package in $wanted; do
    dpkg -s "$package" 2>/dev/null | grep -q '^Status: .* installed$' || missing="$missing $package"
done
[ -z "$missing" ] && exit 0
if [ "$(id -u)" != 0 ] || [ -n "${SKIP_PACKAGES-}" ]; then
    echo "not installed, so the tests that need them will skip:$missing" >&2
    exit 0
fi
command -v apt-get >/dev/null 2>&1 || fail "could not install, because this machine has no apt-get:$missing"
echo "installing with apt-get, without starting their services:$missing"
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
tools=$(mktemp -d) || exit 1
trap 'rm -rf "$tools"' EXIT
trap 'exit 130' HUP INT QUIT TERM
path=/usr/sbin:/usr/bin:/sbin:/bin
eval "$(apt-config shell path DPkg::Path)"
dpkg-query -W -f '${db:Status-Status} ${Package}\n' >"$tools/packages" || exit 1
for tool in deb-systemd-helper deb-systemd-invoke invoke-rc.d pg_createcluster service systemctl update-rc.d; do
    install -m 755 "$(dirname "$0")/without-services.sh" "$tools/$tool" || exit 1
done
command -v systemctl >/dev/null 2>&1 || rm "$tools/systemctl"
[ -x "$tools/service" ] || fail "could not install, because programs cannot run from $tools (set TMPDIR):$missing"
flags="-qq -y --no-install-recommends --no-remove"
download() { apt-get install $flags --download-only $missing; }
# Ctrl-C waits for this step. A package left half installed would start its service during the next run of dpkg.
unpack() { setsid --wait apt-get install $flags --no-download -o "DPkg::Path=$tools:$path" $missing; }
if ! { { download || { apt-get update -qq && download; }; } && unpack; } </dev/null >"$tools/log" 2>&1; then
    tail -n 5 "$tools/log" >&2
    fail "could not install:$missing"
fi

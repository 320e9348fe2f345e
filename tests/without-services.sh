#!/bin/sh
# system-packages.sh puts this in front of the tools with which a Debian package starts and enables its services.
# A package that was already installed, and is only being upgraded, gets the real tool.
tools=${0%/*} tool=${0##*/}
PATH=${PATH#*"$tools":}
if grep -qxF "installed ${DPKG_MAINTSCRIPT_PACKAGE-}" "$tools/packages"; then
    exec "$tool" "$@"
fi
# Services are recorded as disabled, so that an upgrade of their package does not enable them either.
case "$tool $* " in
    "update-rc.d "*" defaults "*) exec update-rc.d "$1" defaults-disabled ;;
    "deb-systemd-helper "*)
        for word; do
            shift
            [ "$word" != enable ] || word=update-state
            set -- "$@" "$word"
        done
        exec deb-systemd-helper "$@" ;;
    systemctl*start" "* | systemctl*enable" "* | systemctl*" preset"*) ;;
    "systemctl "* | "update-rc.d "*) exec "$tool" "$@" ;;
esac

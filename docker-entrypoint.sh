#!/bin/sh
# Runs the container's command under tini. `IMAGE --flag` means `freecloud up --flag`, and `IMAGE join` means
# `freecloud join`.
set -eu
case "${1-up}" in
    -h | --help | --version | up | join) set -- freecloud "${@:-up}" ;;
    -*) set -- freecloud up "$@" ;;
esac

# Containers that share a volume can share a join secret that the first of them generates. The link is atomic.
if [ "${FREECLOUD_CREATE_JOIN_SECRET-}" = true ] && [ ! -e "${FREECLOUD_JOIN_SECRET_FILE:?must name the file to create}" ]; then
    draft=$(mktemp "$FREECLOUD_JOIN_SECRET_FILE.XXXXXX")
    python3 -I -c 'import secrets; print(secrets.token_hex(32))' > "$draft"
    sync "$draft"
    ln "$draft" "$FREECLOUD_JOIN_SECRET_FILE" 2> /dev/null || [ -e "$FREECLOUD_JOIN_SECRET_FILE" ] ||
        echo "cannot create $FREECLOUD_JOIN_SECRET_FILE: its volume does not support hard links" >&2
    rm "$draft"
fi

# Apps can read tini's command line, so an invite token goes to the standard input instead.
invite=
if [ "$1 ${2-}" = "freecloud join" ]; then
    for word; do
        shift
        case "$word" in
            *fc[0-9]_????????????????????????????????????????*) invite=$word word=- ;;
        esac
        set -- "$@" "$word"
    done
fi
[ -n "$invite" ] || exec tini -s -- "$@"
exec tini -s -- "$@" <<TOKEN
$(printf %s "$invite" | tr -d '\r\n')
TOKEN

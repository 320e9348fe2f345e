set -eu
: "${VALKEY_PASSWORD:?}"

# Valkey gets only the password's hash, which needs no quoting. Other users of the machine could read an argument.
hash=$(printf %s "$VALKEY_PASSWORD" | sha256sum | cut -d ' ' -f 1)

exec valkey-server valkey.conf --port "$PORT" - <<END
user default on #$hash ~* &* +@all
END

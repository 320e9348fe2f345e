set -eu

# Valkey gets only the password's hash, which needs no quoting.
hash=$(printf %s "${VALKEY_PASSWORD:?}" | sha256sum | cut -d ' ' -f 1)

exec valkey-server valkey.conf --port "$PORT" --maxmemory "${MAX_MEMORY_MIB}mb" - <<END
user default on #$hash ~* &* +@all
END

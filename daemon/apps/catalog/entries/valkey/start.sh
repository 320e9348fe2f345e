set -eu
: "${VALKEY_PASSWORD:?}"

if valkey-server --version 2>&1 | grep -q 'Unsupported system page size'; then
  echo "this build of Valkey needs a kernel with 4 KiB pages;" \
    "on a Raspberry Pi 5, add kernel=kernel8.img to /boot/firmware/config.txt and reboot" >&2
  exit 1
fi

# Before Valkey 9.1.1, a malformed dump can run code (CVE-2026-63639). These commands load a dump, or could allow that again.
denied='-restore -restore-asking -replicaof -slaveof -failover -acl|setuser'

# Valkey checks the logged commands of a transaction against that list too, and would skip them. So if the log has a RESTORE,
# rewrite it first, with a server that listens only on a socket in this app's own folder.
if grep -qsai '^restore\(-asking\)\?.$' data/appendonlydir/*.incr.aof; then
  valkey-server valkey.conf --port 0 --unixsocket "../setup.sock" &
  replies() { valkey-cli -s setup.sock "$1" 2>&1 | grep -q "$2"; }
  until replies bgrewriteaof 'rewriting started'; do kill -0 $!; sleep 0.2; done
  until replies info aof_rewrite_in_progress:0; do kill -0 $!; sleep 0.2; done
  replies info aof_last_bgrewrite_status:ok || { echo "cannot rewrite the append-only file" >&2; exit 1; }
  kill $!
  wait $!
fi

# Valkey gets only the password's hash, which needs no quoting.
hash=$(printf %s "$VALKEY_PASSWORD" | sha256sum | cut -d ' ' -f 1)

exec valkey-server valkey.conf --port "$PORT" --maxmemory "${MAX_MEMORY_MIB}mb" - <<END
user default on #$hash ~* &* +@all $denied
END

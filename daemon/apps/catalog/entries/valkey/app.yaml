name: valkey
kind: service
port: 6379
packages: [valkey-server==9.1.0]
command: exec sh start.sh
env:
  MAX_MEMORY_MIB: "128"
generated_secrets: [VALKEY_PASSWORD]
volumes:
  data: {path: data, size: 2Gi}
# Rewriting the append-only file can double the memory in use.
resources: {memory: 1280Mi, memory_reserved: auto}

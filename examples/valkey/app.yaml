# Valkey, a Redis-compatible store. Apps with `uses: [valkey]` reach it at valkey:6379. See docs/guides/services.md.
name: valkey
kind: service
port: 6379
packages: [valkey-server]
command: exec sh start.sh
secrets: [VALKEY_PASSWORD]
volumes:
  data: {path: data}
resources: {cpu: 0.5, memory: 256Mi}

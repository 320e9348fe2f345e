# Gitea's cache. It holds no sessions or queues, so it needs no volume.
name: gitea-cache
kind: service
port: 6379
packages: [valkey-server==9.1.0]
command: >-
  exec valkey-server --bind 127.0.0.1 --port $PORT --save ''
  --maxmemory 32mb --maxmemory-policy allkeys-lru --maxclients 900

name: redis
kind: service
image: localhost/redis:test
command: [redis-server, --dir, /data, --appendonly, "yes", --appendfsync, always, --protected-mode, "no"]
port: 6379
volumes:
  data: {path: /data, snapshots: 2m}
resources: {cpu: 0.1, memory: 128Mi, disk: 128Mi}

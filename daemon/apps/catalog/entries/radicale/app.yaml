name: radicale
install: requirements.txt
command: python start.py
env:
  ADMIN_USER: owner
generated_secrets: [ADMIN_PASSWORD]
volumes:
  data: {path: data, size: 1Gi}
resources: {memory: 256Mi, memory_reserved: auto}
health: {path: /.web/, interval: 10s, timeout: 5s}

name: mongodb
kind: service
port: 27017
# Version 8 aborts in a sandbox without /sys, where its allocator counts the CPUs.
packages: [mongodb==7.0.34]
install: requirements.txt
command: exec python start.py
env:
  CACHE_MIB: "256"
  SERVER_JAVASCRIPT: "no"
generated_secrets: [MONGODB_PASSWORD]
volumes:
  data: {path: data, size: 10Gi}
health: {interval: 10s, timeout: 5s}
rollout: {deadline: 5m}
stop: {grace: 60s}
resources: {memory: 1280Mi, memory_reserved: auto}

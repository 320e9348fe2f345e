# A test app that tries to escape its sandbox. tests/e2e/hostile.py deploys it and supplies its targets.
name: hostile
source: ./src
command: python3 app.py
replicas: 1
resources: {cpu: 0.25, memory: 128Mi, disk: 32Mi}
health: {path: /health, interval: 1s, timeout: 2s}

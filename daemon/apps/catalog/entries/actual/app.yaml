name: actual
versions: {nodejs: ">=22.19"}
# package.json asks for better-sqlite3 13, which contains its binaries; 12 downloads them from GitHub or needs a compiler.
install: package.json
# The web app looks for new versions at GitHub. That has only a setting in each browser, so this changes its default.
build: >-
  sed -i 's/notifyWhenUpdateIsAvailable===void 0||/notifyWhenUpdateIsAvailable!==void 0\&\&/'
  node_modules/@actual-app/web/build/kcab/kcab.worker.*.js
command: node node_modules/@actual-app/sync-server/build/scripts/run-migrations.js && node password.mjs && exec actual-server
env:
  ACTUAL_DATA_DIR: data
  ACTUAL_HOSTNAME: 127.0.0.1
  ACTUAL_TRUSTED_PROXIES: 127.0.0.1/32
  ACTUAL_ALLOWED_LOGIN_METHODS: password
generated_secrets: [ADMIN_PASSWORD]
volumes:
  data: {path: data, size: 1Gi}
resources: {memory: 512Mi, memory_reserved: auto}
health: {path: /health, interval: 10s, timeout: 5s}
rollout: {deadline: 3m}  # it loads many modules, which is slow on a busy machine

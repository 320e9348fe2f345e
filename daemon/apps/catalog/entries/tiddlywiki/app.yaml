name: tiddlywiki
versions: {nodejs: ">=20"}
install: package.json
command: node start.js
env:
  ADMIN_USER: owner
generated_secrets: [ADMIN_PASSWORD]
volumes:
  wiki: {path: wiki, size: 1Gi}  # starts with the files of this folder
resources: {memory: 512Mi, memory_reserved: auto}
health: {interval: 10s, timeout: 5s}  # no path, because every page needs the password
rollout: {deadline: 3m}  # it loads many modules, which is slow on a busy machine

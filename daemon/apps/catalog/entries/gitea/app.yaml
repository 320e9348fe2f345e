name: gitea
packages: [gitea==1.25.5, postgresql=18]  # the latter for psql
command: exec sh start.sh
url_variable: PUBLIC_URL
env:
  ADMIN_USER: owner
  # A variable such as GITEA__mailer__ENABLED overrides that key of app.ini.
generated_secrets: [ADMIN_PASSWORD]
database: {engine: postgres}
volumes:
  data: {path: data, size: 10Gi}
resources: {memory: 1Gi, memory_reserved: auto, disk: 4Gi}
# Each push is one request.
http: {timeout: 15m, max_body: 4Gi}
# /api/healthz would restart Gitea whenever the database is away.
health: {path: /assets/img/favicon.svg, timeout: 5s}
# Creating or migrating the tables takes long on a small machine.
rollout: {deadline: 5m}

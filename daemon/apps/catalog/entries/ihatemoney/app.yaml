name: ihatemoney
versions: {python: ">=3.11,<3.15"}
install: requirements.txt
command: exec gunicorn --bind 127.0.0.1:$PORT --threads 4 --timeout 0 --no-control-socket wsgi:app
url_variable: PUBLIC_URL
env:
  SITE_NAME: I Hate Money
  # A variable such as IHATEMONEY_MAIL_SERVER overrides that setting of wsgi.py.
generated_secrets: [ADMIN_PASSWORD]
database: {engine: postgres}
resources: {memory: 384Mi, memory_reserved: auto}
health: {path: /healthcheck, timeout: 5s}
rollout: {deadline: 3m}  # it loads many modules, which is slow on a busy machine

name: site
install: requirements.txt
release_command: python -m django migrate --run-syncdb
command: gunicorn --threads 16 "django.core.wsgi:get_wsgi_application()"
env: {DJANGO_SETTINGS_MODULE: entries.settings}
generated_secrets: [SECRET_KEY]
database: true
public: true
untrusted: hosted
replicas: 4
spread: node
resources: {cpu: 0.1, memory: 192Mi, disk: 128Mi}
health: {path: /version}
cron:
  - name: tick
    schedule: "* * * * *"
    command: python -m django shell -c "from entries.models import tick; tick()"

# The same project as a client of Redis. An app with `uses` cannot run on a hosted node.
name: front
install: requirements.txt
command: gunicorn --threads 16 "django.core.wsgi:get_wsgi_application()"
env: {DJANGO_SETTINGS_MODULE: entries.settings}
generated_secrets: [SECRET_KEY]
uses: [redis]
public: true
replicas: 2
resources: {cpu: 0.1, memory: 192Mi, disk: 128Mi}
health: {path: /version}

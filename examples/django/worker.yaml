name: tasks-worker
kind: worker
install: requirements.txt
command: python manage.py work
database: tasks
secrets: [DJANGO_SECRET_KEY]
resources: {memory: 256Mi}

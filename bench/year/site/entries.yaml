name: entries
install: requirements.txt
release_command: python app.py migrate
command: python app.py
database: true
bucket: entries
replicas: 3
spread: node

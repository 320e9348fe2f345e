name: journal
install: requirements.txt
release_command: python app.py migrate
command: python app.py
database: {engine: postgres}
replicas: 3
spread: node

# A guestbook that stores its entries in the mesh's SQL database. Deploy it with `freecloud deploy --manifest app.yaml`.
name: guestbook
source: ./src
command: python app.py
install: requirements.txt
database: true               # creates a role and a schema for the app, and sets DATABASE_URL
replicas: 3
health: {path: /health}
spread: node

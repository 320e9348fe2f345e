# A notebook that stores its notes in SQLite. Deploy it with `freecloud deploy`.
name: notes
command: python app.py
release_command: python database.py   # applies the migrations; unlike a build, it sees the volume
volumes:
  data:
    path: data                        # this folder outlives restarts, deploys and `apps remove`
    size: 100Mi
    snapshots: 5m
health: {path: /health}
resources: {cpu: 0.1, memory: 128Mi}

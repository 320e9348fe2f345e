name: copyparty
install: requirements.txt
command: python start.py
env:
  ADMIN_USER: owner
generated_secrets: [ADMIN_PASSWORD]
volumes:
  files: {path: files, size: 20Gi, pause: false}  # without a mirror, which would double the disk use
  state: {path: state, size: 1Gi}                 # the search index, thumbnails, sessions and shared links
resources: {memory: 1Gi, memory_reserved: auto}
http: {max_body: 1Ti, timeout: 10m}               # WebDAV sends a file in one request
health: {path: /.cpr/w/ui.css, interval: 10s, timeout: 5s}

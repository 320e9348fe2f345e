# A web app that puts jobs in a queue. Deploy examples/valkey first, and worker.yaml to run the jobs.
name: queue
install: requirements.txt
command: gunicorn app:app
uses: [valkey]
env: {REDIS_URL: "redis://valkey:6379"}

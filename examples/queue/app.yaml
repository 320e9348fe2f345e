# A web app that puts jobs in a queue. Deploy examples/valkey first, and worker.yaml to run the jobs.
name: queue
install: requirements.txt
command: gunicorn app:app
uses: [valkey]
secrets: [VALKEY_PASSWORD]

name: queue-worker
kind: worker
install: requirements.txt
command: rq worker --config settings
uses: [valkey]
secrets: [VALKEY_PASSWORD]

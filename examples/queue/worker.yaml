name: queue-worker
kind: worker
install: requirements.txt
command: rq worker --url $REDIS_URL
uses: [valkey]
env: {REDIS_URL: "redis://valkey:6379"}

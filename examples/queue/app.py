from flask import Flask, abort, request
from jobs import count_words
from redis import Redis
from rq import Queue
from settings import REDIS_HOST, REDIS_PASSWORD

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 64 * 1024
queue = Queue(connection=Redis(REDIS_HOST, password=REDIS_PASSWORD))


@app.get("/")
def index() -> dict[str, int]:
    return {"waiting": queue.count}


@app.post("/jobs")
def enqueue() -> tuple[dict[str, str], int]:
    return {"id": queue.enqueue(count_words, request.get_data(as_text=True)).id}, 202


@app.get("/jobs/<uuid:job_id>")
def show(job_id: object) -> dict[str, object]:
    job = queue.fetch_job(str(job_id)) or abort(404)
    return {"status": job.get_status(), "result": job.return_value()}

"""A small app for the SDK to deploy."""

from pathlib import Path

SERVER = """
import itertools, os, threading, time
from http.server import HTTPServer, BaseHTTPRequestHandler

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass

threading.Thread(target=HTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever, daemon=True).start()
print("listening", os.environ.get("API_KEY"), flush=True)
for number in itertools.count():
    print("tick", number, flush=True)
    time.sleep(0.05)
"""
BLUEPRINT = """
databases: [{name: db}]
services:
  - {name: web, type: web, runtime: python, startCommand: python3 app.py, envVars: [URL]}
  - {name: worker, type: worker, runtime: python, startCommand: sleep 3600, envVars: [URL]}
""".replace("URL", "{key: DATABASE_URL, fromDatabase: {name: db, property: connectionString}}")


def write_app(folder: Path, manifest: str | None = None, code: str = SERVER) -> str:
    """Write an app, with a Procfile if it has no manifest, and return its path."""
    folder.mkdir(exist_ok=True)
    (folder / "app.py").write_text(code)
    if manifest is None:
        (folder / "Procfile").write_text("web: python3 app.py\n")
    else:
        text = f"\ufeffname: {folder.name}\ncommand: python3 app.py\n{manifest}"
        (folder / "app.yaml").write_text(text, newline="\r\n")
    return str(folder)


def write_namesakes(folder: Path) -> tuple[str, str]:
    """Write two unrelated projects named blog, each with a web app and a worker that share a database."""
    first, second = (folder / name / "blog" for name in ("first", "second"))
    for project in (first, second):
        project.mkdir(parents=True)
        (project / "app.py").write_text(SERVER)
        (project / "render.yaml").write_text(BLUEPRINT)
    return str(first), str(second)

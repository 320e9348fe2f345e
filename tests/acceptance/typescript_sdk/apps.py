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

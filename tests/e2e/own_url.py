"""An app that reports the value of its `url_variable`."""

from __future__ import annotations

from pathlib import Path

from tests.e2e.cluster import Daemon, wait_until

APP = """
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ.get("PUBLIC_URL", "unset").encode())

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def deploy(node: Daemon, parent: Path, name: str, lines: str = "") -> None:
    (folder := parent / name).mkdir()
    (folder / "app.py").write_text(APP)
    (folder / "app.yaml").write_text(f"name: {name}\ncommand: python3 app.py\nurl_variable: PUBLIC_URL\n{lines}\n")
    done = node.run("deploy", "--manifest", str(folder / "app.yaml"))
    assert done.status == 0, done.err


def replicas(node: Daemon, app: str) -> list[str]:
    return [each["id"] for each in node.client.get(f"/v1/apps/{app}")["placed"]]


def wait_for_url(node: Daemon, app: str, url: str, count: int = 1) -> list[str]:
    """Wait until only new replicas are left and answer with this URL. Return their ids."""

    def has_url() -> bool:
        placed = node.client.get(f"/v1/apps/{app}")["placed"]
        is_settled = [each["health"] for each in placed] == ["healthy"] * count
        return is_settled and all(node.get(app)[2].decode() == url for _ in range(4 * count))

    wait_until(f"{app} has the URL {url}", has_url)
    return replicas(node, app)


def url_events(node: Daemon, app: str) -> list[str]:
    """Return the URLs for which this node has restarted an app."""
    lines = (line for line in node.run("events").out.splitlines() if "app.url-changed" in line)
    return [line.split()[-1] for line in lines if f"restarting {app}," in line]

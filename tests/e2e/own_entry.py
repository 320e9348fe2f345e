"""A catalog entry that needs no download: a notebook on a volume, with a private service."""

import json

ENTRY = """\
title: Jotter
description: Keeps lines of text.
version: "{version}"
services: [clock.yaml]
questions:
  - {{name: ADMIN_USER, prompt: User name, type: user, default: owner}}
  - {{name: MOTTO, prompt: Motto, default: none}}
{questions}
sign_in: {{path: /login, user: ADMIN_USER, password: ADMIN_PASSWORD, note: "The app is {{name}}."}}
"""

APP = """\
name: jotter
command: exec python jotter.py
env: {{VERSION: "{version}", COLOUR: {colour}, ADMIN_USER: owner, MOTTO: none}}
generated_secrets: [ADMIN_PASSWORD]
volumes: {{data: data}}
uses: {{clock: jotter-clock}}
{more}
"""

CLOCK = "name: jotter-clock\nkind: service\ncommand: exec python -m http.server $PORT --bind 127.0.0.1\n"

SOURCE = """\
import http.server, json, os, pathlib, urllib.request

notes = pathlib.Path("data/notes")
notes.touch()
{at_start}

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/add/"):
            notes.write_text(notes.read_text() + self.path[5:] + " ")
        clock = self.path == "/clock" and urllib.request.urlopen("http://clock/").status
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({{**os.environ, "notes": notes.read_text().split(), "clock": clock}}).encode())


http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""

RUINOUS = 'notes.write_text("ruined"); raise SystemExit("the migration failed")'


def write_entry(folder, version="1.0", *, colour="red", questions="", more="", at_start=""):
    folder.mkdir(exist_ok=True)
    (folder / "entry.yaml").write_text(ENTRY.format(version=version, questions=questions))
    (folder / "app.yaml").write_text(APP.format(version=version, colour=colour, more=more))
    (folder / "clock.yaml").write_text(CLOCK)
    (folder / "jotter.py").write_text(SOURCE.format(at_start=at_start))
    return str(folder)


def ask(node, name, path="/"):
    """Return the app's variables and notes, or None while the ingress has no replica for it."""
    status, _, body = node.get(name, path)
    return json.loads(body) if status == 200 else None


def traces(node):
    """Return all that an install could leave behind."""
    client = node.client
    return {
        "apps": [each["name"] for each in client.get("/v1/apps")["apps"]],
        "volumes": [(each["app"], each["name"]) for each in client.get("/v1/volumes")["volumes"]],
        "secrets": client.get("/v1/secrets")["secrets"],
    }

"""A compose project of two busybox containers, and its client.

`web` asks for a password and passes each request to `store`, which appends marks to a file on its volume.
"""

from __future__ import annotations

from pathlib import Path

from tests.e2e import images
from tests.e2e.catalog import Login
from tests.e2e.cluster import Daemon
from tests.e2e.reference.commands import run
from tests.e2e.registry import Registry

APPS = ("compose-web", "compose-store")
USER, PASSWORD = "owner", "compose-canary-27d4"
PATH = "/cgi-bin/marks"

FILE = """\
services:
  store:
    image: store:1
    restart: always
    volumes: [data:/data]
  web:
    image: web:1
    restart: always
    environment: {LOGIN: "${LOGIN}"}
    ports: ["8000"]
    depends_on: [store]
volumes:
  data:
"""

SCRIPT = """\
#!/bin/sh
if marks=$(%s); then printf 'Content-Type: text/plain\\r\\n\\r\\n%%s\\n' "$marks"
else printf 'Status: 503 Service Unavailable\\r\\n\\r\\n'; fi
"""
STORE = '[ -z "$QUERY_STRING" ] || echo "$QUERY_STRING" >> /data/marks && sync /data/marks /data && cat /data/marks'
FORWARD = f'wget -qO- "http://store:{images.PORT}{PATH}?$QUERY_STRING"'


def push_images(registry: Registry, folder: Path) -> None:
    *shell, serve = images.DEFAULT_CONFIG["Cmd"]
    with_password = {"Cmd": [*shell, f'echo "/cgi-bin:$LOGIN" > /etc/httpd.conf; {serve}']}
    for name, command, config in (("store", STORE, {}), ("web", FORWARD, with_password)):
        files = {"www/cgi-bin": images.Entry(folder=True, mode=0o755), f"www{PATH}": SCRIPT % command}
        images.make_image(folder / name, files=files, config=config)
        registry.push(folder / name, f"library/{name}:1")


def deploy(node: Daemon, folder: Path) -> None:
    folder.mkdir()
    (folder / "compose.yaml").write_text(FILE)
    (folder / ".env").write_text(f"LOGIN={USER}:{PASSWORD}\n")
    run(node, "deploy", folder, "--compose")


def write(login: Login, mark: str) -> None:
    with login.http(auth=(login.user, login.password)) as http:
        http.post(f"{PATH}?{mark}").raise_for_status()


def read(login: Login, mark: str) -> None:
    with login.http(auth=(login.user, login.password)) as http:
        assert mark in http.get(PATH).raise_for_status().text.split(), f"the store lacks {mark}"


def check_safe(login: Login) -> None:
    for auth in (None, (USER, "wrong")):
        with login.http(auth=auth) as http:
            assert http.get(PATH).status_code == 401

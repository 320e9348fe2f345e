"""Helpers for tests of private services."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.e2e.cluster import WAIT_S, Daemon, Done


def deploy_client(node: Daemon, folder: Path, name: str, more: str) -> Done:
    """Deploy tests/e2e/service_client.py as a web app."""
    source = folder / name
    source.mkdir(exist_ok=True)
    shutil.copy(Path(__file__).with_name("service_client.py"), source / "client.py")
    (source / "app.yaml").write_text(f"name: {name}\ncommand: python3 client.py\nresources: {{memory: 64Mi}}\n{more}")
    return node.run("deploy", str(source))


def ask(node: Daemon, app: str, host: str, port: int, *, keep: bool = False) -> str:
    """Return what the app gets from an echo service, or the name of its error."""
    return node.get(app, f"/{host}/{port}{'/keep' * keep}", timeout=WAIT_S)[2].decode()

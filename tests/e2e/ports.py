"""Helpers for tests of published ports and `freecloud proxy`."""

from __future__ import annotations

import json
import shutil
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.e2e.cluster import WAIT_S, Daemon, Done


def deploy_echo(node: Daemon, folder: Path, name: str, more: str = "") -> Done:
    """Deploy tests/e2e/echo_service.py as a service with `port: 7`."""
    source = folder / name
    source.mkdir(exist_ok=True)
    shutil.copy(Path(__file__).with_name("echo_service.py"), source)
    manifest = f"name: {name}\nkind: service\nport: 7\ncommand: python3 echo_service.py\nresources: {{memory: 64Mi}}\n"
    (source / "app.yaml").write_text(manifest + more)
    return node.run("deploy", str(source))


def connect(address: str) -> socket.socket:
    host, _, port = address.rpartition(":")
    return socket.create_connection((host, int(port)), timeout=WAIT_S)


def is_open(address: str) -> bool:
    try:
        connect(address).close()
    except ConnectionRefusedError:
        return False
    return True


def exchange(address: str, content: bytes) -> bytes:
    """Send everything and half-close, while reading until the other side closes."""

    def send() -> None:
        connection.sendall(content)
        connection.shutdown(socket.SHUT_WR)

    with connect(address) as connection, connection.makefile("rb") as replies, ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        received = replies.read()
        sending.result()
        return received


@contextmanager
def proxy(node: Daemon, *words: str) -> Iterator[dict[str, Any]]:
    """Run `freecloud proxy`, and yield its document. Its stderr is added under `err` after Ctrl-C."""
    with node.begin("proxy", "--json", *words) as process:
        assert process.stdout is not None
        try:
            line = process.stdout.readline()
            assert line, process.communicate()[1]
            document = json.loads(line)
            yield document
            process.send_signal(signal.SIGINT)
            document["err"] = process.communicate(timeout=WAIT_S)[1]
            assert process.returncode == 130, document["err"]
        finally:
            process.kill()

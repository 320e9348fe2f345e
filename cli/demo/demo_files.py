"""The demo's file steps: upload through one node, download through another, and wait for repair to three copies."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from cli import output
from cli.demo.child import freecloud
from daemon.client import Client
from mesh.errors import FailedError

if TYPE_CHECKING:
    from daemon.documents.files import FilesStatus

SOURCE = Path(output.__file__).parent
"""The command's own source code serves as sample files, because every installation has it."""

FOLDER = "sources"

SETTINGS = "[limits]\nfiles_repair_after_s = 5\n"
"""Else nobody would see how the copies of a lost node are made anew: a machine may be away for ten minutes."""

COMMAND_S = 60.0

Wait = Callable[[str, Callable[[], Any]], Any]


class Node(Protocol):
    """The part of a demo node that the file storage steps use."""

    name: str
    home: Path

    @property
    def client(self) -> Client: ...


def upload(nodes: Sequence[Node], wait: Wait) -> int:
    """Put the folder in through the first node; returns how many copies lie on all of them."""
    wait("storage to be balanced across all nodes", lambda: _is_shared_out(nodes))
    with tempfile.TemporaryDirectory() as folder:
        for path, content in _samples().items():
            copy = Path(folder, FOLDER, path)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
        done = freecloud(nodes[0].home, "storage", "upload", str(Path(folder, FOLDER)), timeout_s=COMMAND_S)
    files = [key for key in done.splitlines() if not key.endswith("/")]
    output.note(f"uploaded {len(files)} files through {nodes[0].name}")

    def settled() -> int:
        """A file is safe with two copies; the third one follows."""
        held = [_held(node) for node in nodes]
        return sum(held) if sum(held) and sum(held) % 3 == 0 else 0

    copies: int = wait("three copies of each chunk", settled)
    output.note("chunks per node: " + ", ".join(f"{node.name} {_held(node)}" for node in nodes))
    return copies


def download(node: Node) -> int:
    """Get the folder back through this node, and compare it; returns how many files it has."""
    files = _samples()
    with tempfile.TemporaryDirectory() as folder:
        freecloud(node.home, "storage", "download", FOLDER, "--to", folder, timeout_s=COMMAND_S)
        changed = [str(path) for path, content in files.items() if Path(folder, FOLDER, path).read_bytes() != content]
    if changed:
        raise FailedError("downloaded files differ from the originals", why=", ".join(changed))
    output.note(f"downloaded {len(files)} files through {node.name}; all match the originals")
    return len(files)


def wait_whole(nodes: Sequence[Node], copies: int, wait: Wait) -> None:
    """Until as many copies as before lie on those that are left."""
    wait("three copies of each chunk again", lambda: sum(map(_held, nodes)) >= copies)


@cache
def _samples() -> dict[Path, bytes]:
    return {path.relative_to(SOURCE): path.read_bytes() for path in SOURCE.rglob("*.py")}


def _is_shared_out(nodes: Sequence[Node]) -> bool:
    status: FilesStatus = nodes[0].client.get("/v1/files")
    return not status["moving"] and len(status["holders"]) == len(nodes)


def _held(node: Node) -> int:
    status: FilesStatus = node.client.get("/v1/files")
    return status["pieces_here"]

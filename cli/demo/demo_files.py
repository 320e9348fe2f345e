"""The demo's files: a folder goes in through one node, comes back through another, and has three copies again."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from cli import output
from daemon.client import Client
from mesh.errors import FailedError

if TYPE_CHECKING:
    from daemon.documents.files import FilesStatus

FOLDER = Path(__file__).resolve().parents[2] / "docs"
"""Real files that every copy of this program has."""

SETTINGS = "[limits]\nfiles_moved_after_s = 5\n"
"""Else nobody would see how the copies of a lost node are made anew: a machine may be away for ten minutes."""

COMMAND_S = 60.0

Wait = Callable[[str, Callable[[], Any]], Any]


class Node(Protocol):
    """A node of the demo, as far as files care."""

    name: str
    home: Path

    @property
    def client(self) -> Client: ...


def upload(nodes: Sequence[Node], wait: Wait) -> int:
    """Put the folder in through the first node; returns how many copies lie on all of them."""
    wait("every node to hold its share of the files", lambda: _is_shared_out(nodes))
    done = _storage(nodes[0], "upload", str(FOLDER))
    output.note(f"uploaded {len(done.splitlines())} files through {nodes[0].name}")

    def settled() -> int:
        """A file is safe with two copies; the third one follows."""
        held = [_held(node) for node in nodes]
        return sum(held) if sum(held) and sum(held) % 3 == 0 else 0

    copies: int = wait("three copies of each piece", settled)
    output.note("copies: " + ", ".join(f"{node.name} holds {_held(node)}" for node in nodes))
    return copies


def download(node: Node) -> int:
    """Get the folder back through this node, and compare it; returns how many files it has."""
    with tempfile.TemporaryDirectory() as folder:
        _storage(node, "download", FOLDER.name, "--to", folder)
        back = Path(folder, FOLDER.name)
        files = [path.relative_to(FOLDER) for path in FOLDER.rglob("*") if path.is_file()]
        changed = [str(path) for path in files if (back / path).read_bytes() != (FOLDER / path).read_bytes()]
    if changed:
        raise FailedError("files came back changed", why=", ".join(changed))
    output.note(f"downloaded {len(files)} files through {node.name}, bit for bit the same")
    return len(files)


def wait_whole(nodes: Sequence[Node], copies: int, wait: Wait) -> None:
    """Until as many copies as before lie on those that are left."""
    wait("three copies of each piece again", lambda: sum(map(_held, nodes)) >= copies)


def _is_shared_out(nodes: Sequence[Node]) -> bool:
    status: FilesStatus = nodes[0].client.get("/v1/files")
    return not status["moving"] and len(status["holders"]) == len(nodes)


def _held(node: Node) -> int:
    status: FilesStatus = node.client.get("/v1/files")
    return status["pieces_here"]


def _storage(node: Node, *words: str) -> str:
    command = [sys.executable, "-P", "-m", "cli.main", "storage", *words, "--home", str(node.home)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_S)
    if done.returncode != 0:
        raise FailedError(f"`storage {words[0]}` failed through {node.name}", why=done.stderr.strip())
    return done.stdout

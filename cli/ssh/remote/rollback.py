"""Starts a node's previous version again after a failed upgrade, unless its data may be too new for that version."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from cli.ssh.remote.installation import Installation
from cli.ssh.remote.node import Node, Program, write_private
from cli.ssh.remote.processes import Failure, run

PRINT_LEVEL = "from daemon.version import FEATURE_LEVEL; print(FEATURE_LEVEL)"
OPENED_FIRST = ("*", "log/**/*", "parts/**/*", "snapshots/**/*")
"""A daemon changes one of these files before it contacts the mesh or opens any other data."""

NOT_DATA = ("lock", "daemon.log", "interfaces.json")
"""Every start writes these. The last one only describes the machine's network."""


class Rollback:
    """The state of a stopped node before its code is replaced."""

    def __init__(self, installation: Installation, node: Node, previous: Program) -> None:
        self._installation, self._node, self._previous = installation, node, previous
        self._stamps = _stamps(node.home)
        self._level = _feature_level(previous.python, previous.search_path)
        self._ports = node.home / "ports.json"
        self._addresses = self._ports.read_bytes() if self._ports.exists() else None

    def after(self, failure: Failure) -> Failure:
        """Roll back if that is safe, and return the failure with the outcome added."""
        if not self._node.wait_stopped():  # `up` signals a daemon that is too slow, but does not wait for its exit
            return failure
        what, why = "the node is stopped and did not start", failure.fields["why"] or failure.fields["what"]
        again = "fix the cause and run this command again"
        try:
            if self._is_safe():
                hint = "; ".join(self._restore())
                what = "the node did not start, so it was rolled back and runs as before"
            else:
                hint = f"it was not rolled back, because the new version has already written to its data; {again}"
        except (Failure, OSError) as error:
            hint = f"the rollback failed too ({error}); {again}"
        return Failure(what, why=why, hint=hint, code=failure.fields["code"])

    def _is_safe(self) -> bool:
        """Check that the data is unchanged, or that the previous version knows every format of the new one."""
        if _stamps(self._node.home) == self._stamps:
            return True
        level = _feature_level(str(self._installation.python), {})
        return level is not None and self._level is not None and level <= self._level

    def _restore(self) -> list[str]:
        self._installation.deactivate()
        if self._addresses is not None and self._ports.read_bytes() != self._addresses:
            write_private(self._ports, self._addresses)  # the failed start has remembered its new flags
        return self._node.start_previous(self._previous)


def _feature_level(python: str, environment: Mapping[str, str]) -> int | None:
    """Return the feature level of the freecloud that this Python imports, or None if it does not load."""
    try:
        return int(run([python, "-P", "-c", PRINT_LEVEL], extra=environment).stdout)
    except OSError, ValueError:
        return None


def _stamps(home: Path) -> dict[Path, tuple[int, int, int]]:
    stamps = {}
    for path in (path for pattern in OPENED_FIRST for path in home.glob(pattern)):
        with suppress(FileNotFoundError):  # a child of the stopped daemon is still cleaning up
            if path.is_file() and not path.name.startswith(NOT_DATA):
                status = path.stat()
                stamps[path] = status.st_ino, status.st_size, status.st_mtime_ns
    return stamps

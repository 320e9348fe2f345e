"""Search the files, the memory and the command lines of a test's own nodes for secrets."""

from __future__ import annotations

import base64
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from math import ceil
from pathlib import Path

from scheduler.runtimes.procfs import numbers_in

PIECE_BYTES = 16 << 20
OVERLAP_BYTES = 4096

RECORDER = """\
import sys

def record(event, arguments):
    if event in ("subprocess.Popen", "os.exec", "os.posix_spawn"):
        with open({path!r}, "a") as file:
            file.write(repr(arguments[1]) + "\\n")

sys.addaudithook(record)
"""


def base64_forms(secret: bytes) -> list[bytes]:
    """Return, for each of the three alignments, all characters of the base64 that no neighbouring byte affects.

    Dropping more would leave so little of a short secret that it occurs in ciphertext by chance.
    """
    return [
        base64.b64encode(bytes(shift) + secret)[ceil(shift * 8 / 6) : (shift + len(secret)) * 8 // 6]
        for shift in range(3)
    ]


def forms_of(secret: bytes) -> set[bytes]:
    """Return a secret as it is, in hex, and as it appears at each of the three alignments in base64."""
    forms = {secret, secret.hex().encode()}
    for encoded in base64_forms(secret):
        forms |= {encoded, encoded.replace(b"+", b"-").replace(b"/", b"_")}
    return forms


def found_in(pieces: Iterable[bytes], secrets: Mapping[str, bytes]) -> set[str]:
    """Return the names of the secrets that occur in any form."""
    forms = [(name, form) for name, secret in secrets.items() for form in forms_of(secret)]
    return {name for piece in pieces for name, form in forms if form in piece}


def files_in(folder: Path) -> Iterator[bytes]:
    for path in folder.rglob("*"):
        yield os.fsencode(path)
        if path.is_file() and not path.is_symlink():
            with suppress(FileNotFoundError):  # the node replaced it
                yield path.read_bytes()


def descendants(pid: int) -> list[int]:
    children = [child for task in Path(f"/proc/{pid}/task").glob("*") for child in numbers_in(f"{task}/children")]
    return [pid, *(each for child in children for each in descendants(child))]


def memory_of(pid: int) -> Iterator[bytes]:
    """Yield the writable memory of a daemon and of its descendants, which includes arguments and environments."""
    yield from _memory_of_process(pid)
    for child in descendants(pid)[1:]:
        with suppress(FileNotFoundError, ProcessLookupError):  # it has exited
            yield from _memory_of_process(child)


def _memory_of_process(pid: int) -> Iterator[bytes]:
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        for start, end in _used_ranges(pid):
            for offset in range(start, end, PIECE_BYTES):
                with suppress(OSError):  # unmapped since
                    yield os.pread(memory.fileno(), min(PIECE_BYTES + OVERLAP_BYTES, end - offset), offset)


def _used_ranges(pid: int) -> Iterator[tuple[int, int]]:
    """Yield the writable mappings that have pages in memory or in swap."""
    for line in Path(f"/proc/{pid}/smaps").read_text().splitlines():
        key, value = line.split()[:2]
        if not key.endswith(":"):
            start, end = (int(address, 16) for address in key.split("-"))
            is_wanted = value.startswith("rw")
        elif is_wanted and key in ("Rss:", "Swap:") and int(value):
            is_wanted = False
            yield start, end


def record_commands(folder: Path) -> tuple[dict[str, str], Path]:
    """Return variables under which Python logs the arguments of each process that it starts, and the log."""
    folder.mkdir()
    log = folder / "commands"
    (folder / "sitecustomize.py").write_text(RECORDER.format(path=str(log)))
    return {"PYTHONPATH": os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))}, log

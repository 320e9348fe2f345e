"""Takes the snapshots of an app's volumes."""

from __future__ import annotations

import fcntl
import json
import os
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from scheduler.volumes.tools.worker import tree
from scheduler.volumes.tools.worker.mirror import Mirror
from scheduler.volumes.tools.worker.protocol import receive, send
from scheduler.volumes.tools.worker.restic import EMPTY, INCOMPLETE, Restic, parse
from scheduler.volumes.tools.worker.settling import RECENT_NS, flush_mappings, settle, take_notes, write_notes

CATCH_UP_BYTES, CATCH_UP_FILES = 256 << 20, 2000
"""After a pass that wrote more, or left more files unsettled, another pass shortens the pause."""

REREAD_BYTES_MAX = 256 << 20
EXCLUDED_MAX = 200

Volume = dict[str, Any]
"""The fields of a `Source`, and `known`: whether the last successful snapshot from this state was the parent.

`mount` is "" for a plain folder, and otherwise differs for each start of a primary.
"""


class Saver:
    """Takes snapshots into one repository, which it creates if necessary."""

    def __init__(self, restic: Restic, boot_id: str, *, exists: bool, keeps_owners: bool) -> None:
        self._keeps_owners = keeps_owners
        self._restic, self._boot_id, self._exists = restic, boot_id, exists

    def save(self, volumes: Sequence[Volume]) -> dict[str, Any]:
        """Return each volume's snapshot id, size and fingerprint, and the ownership of a container's folder."""
        for volume in volumes:  # a worker of an earlier daemon may still be running
            fcntl.flock(os.open(volume["state"], os.O_RDONLY), fcntl.LOCK_EX)
        mirrors = self._update_mirrors([volume for volume in volumes if volume["pause"]])
        results = {}
        for volume in volumes:
            with _about(volume["name"]):
                mirror = mirrors.get(volume["name"])
                ownership = tree.ownership_of(volume["folder"]) if self._keeps_owners else None
                saved = self._save_mirror(volume, mirror) if mirror else self._save_live(volume)
                results[volume["name"]] = (*saved, ownership)
        return results

    def _update_mirrors(self, volumes: Sequence[Volume]) -> dict[str, Mirror]:
        mirrors = {}
        for volume in volumes:
            with _about(volume["name"]):
                mirrors[volume["name"]] = Mirror(
                    volume["folder"],
                    volume["state"],
                    self._boot_id + volume["mount"],
                    keeps_owners=self._keeps_owners,
                    is_replicated=bool(volume["mount"]),
                )
        if not mirrors:
            return {}
        settles_at = time.monotonic() + RECENT_NS / 1e9
        written = _update(mirrors, is_paused=False)
        has_many_recent = sum(mirror.unsettled_count for mirror in mirrors.values()) > CATCH_UP_FILES
        if has_many_recent:
            time.sleep(max(0.0, settles_at - time.monotonic()))
        if has_many_recent or written > CATCH_UP_BYTES:
            _update(mirrors, is_paused=False)
        send(ready=True)
        receive()  # the app is paused
        _update(mirrors, is_paused=True)
        send(copied=True)
        receive()  # the pause lasted
        for mirror in mirrors.values():
            mirror.save_notes()
        return mirrors

    def _save_mirror(self, volume: Volume, mirror: Mirror) -> tuple[str, int, str]:
        if not mirror.entries:
            snapshot = EMPTY
        elif volume["known"] and not mirror.is_modified:
            snapshot = volume["parent"]
        else:
            snapshot = self._back_up(mirror.path, volume["parent"])
        return snapshot, tree.total_size(mirror.entries.values()), mirror.fingerprint

    def _save_live(self, volume: Volume) -> tuple[str, int, str]:
        """Let restic read the volume itself, and make it read again the files whose changes it could overlook."""
        folder, parent, key = volume["folder"], volume["parent"], f"live {self._boot_id}{volume['mount']}"
        notes = take_notes(volume["state"], key)
        notes = notes if volume["known"] else None
        with suppress(FileNotFoundError):  # left from when the volume had `pause: true`
            tree.remove(f"{volume['state']}/mirror")
        if is_replicated := bool(volume["mount"]):
            flush_mappings(folder)
        scanned_ns, before = time.time_ns(), tree.scan(folder)
        stamps = {path: entry.stamp for path, entry in before.items()}
        known, unsettled = (notes["settled"], notes["unsettled"]) if notes else ({}, {})
        changed = {path: entry for path, entry in before.items() if known.get(path) != stamps[path]}
        settled = settle(folder, changed, scanned_ns, is_replicated=is_replicated) | (before.keys() - changed.keys())
        suspects = [path for path, each in unsettled.items() if stamps.get(path) == each and before[path].is_file]
        size = tree.total_size(before.values())
        if not before:
            snapshot = EMPTY
        elif notes and not suspects:
            snapshot = self._back_up(folder, parent, is_live=True)
        else:
            is_selective = size > REREAD_BYTES_MAX and 0 < len(suspects) <= EXCLUDED_MAX
            base = self._back_up(folder, parent, excluded=suspects, is_live=True) if is_selective else ""
            snapshot = self._back_up(folder, base, is_live=True)
            may_be_equal = not notes or stamps == {**known, **unsettled}
            snapshot = parent if may_be_equal and self._are_equal(parent, snapshot) else snapshot
        after = {path: entry.stamp for path, entry in tree.scan(folder).items()}
        known = {path: each for path, each in after.items() if path in settled and stamps[path] == each}
        unsettled = {path: each for path, each in after.items() if path not in known}
        write_notes(volume["state"], key, settled=known, unsettled=unsettled)
        return snapshot, size, tree.fingerprint(before.items()) if stamps == after and not unsettled else ""

    def _back_up(self, folder: str, parent: str, *, excluded: Sequence[str] = (), is_live: bool = False) -> str:
        """Store a directory's contents, and return the snapshot's id. Without a parent, every file is read."""
        if not self._exists:
            self._restic.lines("init")
            self._exists = True
        parent = "" if parent == EMPTY else parent
        options = ["--parent", parent, "--skip-if-unchanged"] if parent else ["--force"]
        options += [f"--exclude={_pattern(f'{os.path.realpath(folder)}/{path}')}" for path in excluded]
        outcome = self._restic.run(
            *("backup", "--no-scan", "--host", "freecloud", *options, "."),
            cwd=folder,
            is_harmless=lambda message: is_live and message.endswith(("no such file or directory", "not a directory")),
        )
        if outcome.status and parent and "failed to load snapshot" in outcome.last:
            return self._back_up(folder, "", excluded=excluded, is_live=is_live)
        if outcome.status and is_live and not outcome.failed and "snapshot is empty" in outcome.last:
            return EMPTY
        if outcome.status != INCOMPLETE or outcome.failed or not outcome.ignored:
            outcome.check()
        (summary,) = (each for each in map(parse, outcome.output) if each.get("message_type") == "summary")
        return str(summary.get("snapshot_id") or parent)

    def _are_equal(self, first: str, second: str) -> bool:
        if {first, second} & {"", EMPTY}:
            return False
        trees = [each["tree"] for each in json.loads("".join(self._restic.lines("snapshots", first, second))) or ()]
        return len(trees) == 2 and trees[0] == trees[1]


def _update(mirrors: dict[str, Mirror], *, is_paused: bool) -> int:
    written = 0
    for name, mirror in mirrors.items():
        with _about(name):
            written += mirror.update(is_paused=is_paused)
    return written


def _pattern(path: str) -> str:
    """Return a restic pattern that matches this path. It may match a few others."""
    return re.sub(r"[^A-Za-z0-9/._-]+", "*", path)


@contextmanager
def _about(name: str) -> Iterator[None]:
    """Tell the daemon which volume an error in this block concerns."""
    try:
        yield
    except Exception:
        send(volume=name)
        raise

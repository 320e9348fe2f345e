"""A double of the primary's process: it serves a real store, and commits each frame alone unless a test holds it.

Usage: driver.py FOLDER USER FIRST_ID COUNT DISK_BYTES. It answers each line of its input with its state.
"""

from __future__ import annotations

import json
import os
import select
import stat
import sys
import time
from pathlib import Path

from scheduler.containers import launcher_calls as calls
from scheduler.containers.launcher_run import _enter_user_namespace
from scheduler.volumes.filesystem import mounting
from scheduler.volumes.filesystem.owners import Owners
from scheduler.volumes.filesystem.server import FileSystem
from scheduler.volumes.store import frames
from scheduler.volumes.store.changes import ROOT, Change, Inode
from scheduler.volumes.store.store import Store

GROUP = "test"
RING_BYTES = 16 << 20
CUT_SECONDS = 0.1
PR_SET_DUMPABLE = 4
USER_FOLDER = "/mnt"
"""Where an ordinary user finds the folder, whose own path only root can follow."""


def use_own_device(folder: Path, mode: int = 0o666) -> None:
    """Cover /dev/fuse with a node that has another mode, in a mount namespace of this process."""
    mounting.enter_namespaces()
    folder.mkdir(exist_ok=True)
    calls.mount("tmpfs", str(folder), "tmpfs")
    os.mknod(folder / "fuse", stat.S_IFCHR, os.makedev(10, 229))
    (folder / "fuse").chmod(mode)
    calls.mount(str(folder / "fuse"), mounting.DEVICE, flags=calls.MS_BIND)


def become(user: int) -> None:
    os.setgroups([])
    os.setresgid(user + 1, user + 1, user + 1)
    os.setresuid(user, user, user)
    calls.prctl(PR_SET_DUMPABLE, 1)


def open_store(path: Path) -> Store:
    if not Store.exists(path):
        root = Inode(ROOT, stat.S_IFDIR | 0o755, 0, 0, 2, 0, 0, 0, 0, 0, ROOT)
        return Store.create(path, GROUP, root, ring_bytes=RING_BYTES)
    store = Store.open(path, GROUP)
    store.ring.sync()
    while store.applied != store.ring.last:
        store.apply_next()
    return store


class Driver:
    def __init__(self, store: Store, files: FileSystem, mount_point: str) -> None:
        self.mount_point = mount_point
        self.store = store
        self.files = files
        self.held: list[list[Change]] = []
        self.is_holding = False
        self.largest_frame = 0

    def cut(self) -> None:
        if self.files.has_changes:
            self.held.append(self.files.take_changes(self.store.applied.position + len(self.held) + 1))
        while self.held and not self.is_holding:
            changes = self.held.pop(0)
            frame = frames.encode(self.store.ring.last, 1, 1, changes)
            self.largest_frame = max(self.largest_frame, len(frame))
            self.store.ring.append(frame)
            self.store.ring.sync()
            self.files.answer_waiters(self.store.ring.synced)
            self.store.apply_next(changes, has_metadata=True)
            if not self.held and not self.files.has_changes and self.store.ring.free_bytes < RING_BYTES // 2:
                self.store.checkpoint()
            self.files.committed(self.store.applied.position)

    def obey(self, command: str) -> None:
        if command in ("hold", "release"):
            self.is_holding = command == "hold"
        elif command == "checkpoint":
            self.cut()
            self.store.checkpoint()
        elif command != "cut":
            getattr(self.files, command)()
        self.cut()

    def report(self) -> None:
        files = self.files
        state = {
            "mount_point": self.mount_point,
            "position": self.store.applied.position,
            "held_frames": len(self.held),
            "largest_frame": self.largest_frame,
            "waiters": files._waiter_count,
            "parked": len(files._parked),
            "inodes": self.store.meta.query("SELECT count(*) FROM inodes")[0][0],
            "is_reading": files.is_reading,
            "is_stopped": files.is_stopped,
            "is_full": files.is_full,
            "damage": files.damage,
        }
        print(json.dumps(state), flush=True)

    def run(self) -> None:
        files, cut_at = self.files, 0.0
        while True:
            watched = [0, files.fileno()] if files.is_reading else [0]
            ready = select.select(watched, [], [], CUT_SECONDS if files.has_changes else None)[0]
            if files.fileno() in ready:
                files.serve()
            if 0 in ready:
                if not (command := os.read(0, 64).decode().strip()):
                    return
                self.obey(command)
                self.report()
            while files.is_frame_due or (files.has_changes and time.monotonic() > cut_at):
                self.cut()
                cut_at = time.monotonic() + CUT_SECONDS


def main(folder: Path, user: int, first_id: int, count: int, disk_bytes: int) -> None:
    if user:
        use_own_device(folder / "dev")
        calls.mount(str(folder), USER_FOLDER, flags=calls.MS_BIND | calls.MS_REC)
        folder = Path(USER_FOLDER)
        if first_id:
            ids = [(user, 1), (first_id, count - 1)]
            _enter_user_namespace({"uid": ids, "gid": ids, "programs": ["", ""]})
            calls.prctl(PR_SET_DUMPABLE, 1)
        else:
            become(user)
    mounting.enter_namespaces()
    if disk_bytes:
        calls.mount("tmpfs", str(folder), "tmpfs", options=f"size={disk_bytes}")
    (folder / "mount").mkdir(exist_ok=True)
    store = open_store(folder / "store")
    owners = Owners(first_id, count)
    if user:
        owners = Owners(0, count) if first_id else Owners(user, 1, user + 1)
    point = str(folder / "mount")
    driver = Driver(store, FileSystem(store, mounting.mount(point), owners, point), point)
    driver.report()
    driver.run()
    driver.files.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]), *map(int, sys.argv[2:]))

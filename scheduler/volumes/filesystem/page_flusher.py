"""Makes the kernel send the pages that programs have changed through `mmap`, which it would otherwise keep for 30 s."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import ctypes
import os
import threading

from scheduler.containers import launcher_calls as calls

INTERVAL_SECONDS = 0.5
CLONE_FILES = 0x400

_libc = ctypes.CDLL(None, use_errno=True)


class PageFlusher:
    """A thread that calls `syncfs` on the mount. It must not be the thread that answers the kernel's writes.

    The thread has its own table of descriptors. If it shared /dev/fuse, a server that was killed during `syncfs` could
    never exit: the call would wait for an answer, and the device would stay open until the call had returned.
    """

    def __init__(self, mount_point: str) -> None:
        self._mount_point = mount_point
        self._is_detached = threading.Event()
        self._wake = threading.Event()
        self.is_enabled = False
        self._is_finishing = False
        self._is_cancelled = False
        self.is_finished = False
        self.error: Exception | None = None

    def start(self) -> None:
        """Start the thread, and wait until it has closed its copies of this process's descriptors."""
        threading.Thread(target=self._run, name="page flusher", daemon=True).start()
        self._is_detached.wait()

    def enable(self) -> None:
        """Begin the periodic flushes. No page can be dirty before the kernel has read or written one."""
        self.is_enabled = True
        self._wake.set()

    def finish(self) -> None:
        """Flush once more. The thread then sets `is_finished`, and sends a request that wakes the server."""
        self._is_finishing = True
        self._wake.set()

    def cancel(self) -> None:
        self._is_cancelled = True
        self._wake.set()

    def _run(self) -> None:
        try:
            _signal.pthread_sigmask(_signal.SIG_BLOCK, _signal.valid_signals())  # the wakeup descriptor is closed here
            calls.unshare(CLONE_FILES, "a table of descriptors")
            calls.close_from(3)
            self._is_detached.set()
            self._flush_until_finished()
        except (OSError, calls.LaunchError) as error:
            self.error = error
            self._is_detached.set()

    def _flush_until_finished(self) -> None:
        self._wake.wait()
        if self._is_cancelled:
            return
        root = os.open(self._mount_point, os.O_RDONLY | os.O_DIRECTORY)
        while not self._is_cancelled:
            self._wake.clear()
            is_last = self._is_finishing
            _libc.syncfs(root)  # fails only to report a refused write, which its program also learns from `fsync`
            if is_last:
                self.is_finished = True
                os.fstatvfs(root)
                return
            self._wake.wait(INTERVAL_SECONDS)

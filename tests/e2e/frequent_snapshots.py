"""A daemon that compacts its log all the time.

The real one takes a snapshot every 10,000 entries and has segments of 4 MiB, which no test would reach. Run this one as
`python -m tests.e2e.frequent_snapshots`, with the arguments of `python -m daemon`.
"""

from __future__ import annotations

import functools
import sys
from typing import Any, cast

import daemon.config.raft_limits
from consensus.log.log_store import LogOptions, LogStore
from consensus.replica.group_effects import GroupConfig
from daemon.__main__ import main

SNAPSHOT_ENTRIES = 5
OPTIONS = LogOptions(segment_bytes=16 * 1024, ballast_bytes=64 * 1024)


def hurry() -> None:
    """Make every ledger of this process take snapshots early, into small segments."""
    limits = cast(Any, daemon.config.raft_limits)
    limits.GroupConfig = functools.partial(GroupConfig, snapshot_entries=SNAPSHOT_ENTRIES)
    opening = cast(Any, LogStore.open)
    opening.__func__.__kwdefaults__["options"] = OPTIONS


if __name__ == "__main__":
    hurry()
    sys.exit(main(sys.argv[1:]))

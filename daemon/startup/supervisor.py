"""Locks the state directory and runs the node; restarts it in the same process after stale or damaged Raft state."""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

import trio

from consensus.groups import SLOTS
from consensus.log.disk import is_disk_failure
from daemon.base.clock import wall_ms
from daemon.cluster.discovery.relocation import run_at_present_address
from daemon.cluster.fencing import (
    JoinedAsUntrusted,
    ResyncRequired,
    check_not_removed,
    delete_empty_raft_state,
    move_aside,
    record_removal,
)
from daemon.cluster.joining import check_home, with_matching_passphrase
from daemon.cluster.membership import has_trusted_peers, untrusted_mesh_file
from daemon.cluster.quarantine import RAFT_STATE_DAMAGED, quarantine
from daemon.cluster.set_aside import SUFFIX, is_one_of_two, keep_content
from daemon.config.config import Config
from daemon.config.home import Home, HomeLock
from daemon.config.listeners import UntrustedListeners, as_advertised, open_guest_listeners, open_listeners
from daemon.config.ownership import check_owner
from daemon.disk.boot import run_with_data
from daemon.edge.hosted import IDENTITY, LIST_FILE, MEMBERS
from daemon.local.disk_reserve import DiskReserve
from daemon.local.ready import Ready, say
from mesh.errors import DamagedError, FailedError, FencedError, FreecloudError, UsageError
from mesh.loop.allocator import use_one_arena
from mesh.loop.clock import fallback_warning
from mesh.names import NodeId
from mesh.rpc.failures import leaves_of

if TYPE_CHECKING:
    from daemon.edge.hosted.startup import HostedStart

PART_DAMAGED = "damaged.state"
"""The error code for a damaged SQLite state file. The next boot sets the file aside and fetches a copy from a peer."""

BOOTS_MAX = 5
"""The limit on boots in quick succession. A node may need several, because it can resync from a stale peer."""

FILES_MAX = len(SLOTS) + 2
"""The most state files that a node has: one per object index group, and two for the cluster state's group.

A boot stops at the first damaged file, so each damaged file allows one extra restart.
"""

STABLE_BOOT_S = 600.0
"""A boot that runs for longer than this resets the restart count."""


async def run_node(config: Config, hosted: HostedStart | None = None) -> None:
    """Lock the state directory and run the node until it is stopped.

    Raises:
        FreecloudError: The node could not start, or had to stop.
    """
    os.umask(0o077)
    use_one_arena()
    if warning := fallback_warning():
        say(warning)  # only here, although the SQL processes fall back too
    home = Home(config.home)
    check_owner(home.root)
    if hosted is not None:
        hosted.check_home(home, config)
    reserve = DiskReserve(home)
    if home.root.is_dir():
        reserve.make_room_to_start()
    home.prepare()
    if hosted is None and (home.root / LIST_FILE).exists():
        raise UsageError(
            f"the state directory {home.root} belongs to a hosted node",
            hint=f"set {IDENTITY} and {MEMBERS} to start it, or choose another --home",
        )
    check_home(config, home)
    lock = HomeLock.take(home)
    ready = Ready(config.ready_descriptor)
    try:
        check_not_removed(home)
        config = with_matching_passphrase(config, home)
        if hosted is not None:
            hosted.fill_home(home, config.passphrase)
        else:
            reserve.refill()
        await run_with_data(home, config.data_dir, ready, lambda: _run_at_address(config, home, ready))
        if home.origin_link.is_symlink():
            from daemon.cluster.origin import renew_origin

            renew_origin(home)
    except FencedError as error:
        record_removal(home, error)
        if hosted is None or config.ready_descriptor is not None or not home.removed.exists():
            raise
        from daemon.edge.hosted.removed import stay_removed

        await stay_removed(config)
    finally:
        lock.release()


async def _run_at_address(config: Config, home: Home, ready: Ready) -> None:
    await run_at_present_address(
        config, home, ready.add_notice, lambda present: _run_with_restarts(as_advertised(present, home), home, ready)
    )


async def _run_with_restarts(config: Config, home: Home, ready: Ready) -> None:
    """Run the node, and restart it a limited number of times when its Raft state is rejected or damaged.

    If the mesh also rejects the fresh state after a resync, a clone must be running, so the node stops. The exception
    is state from an epoch that a recovery abandoned: the node may have copied it from a peer that did not know of the
    recovery yet, so it resyncs again.
    """
    resync_notice = repair_notice = ""
    number = 0
    learned: dict[NodeId, str] = {}
    damaged: set[str] = set()  # one message per damaged state file; each allows one extra restart
    while number < BOOTS_MAX + len(damaged):
        started_at = time.monotonic()
        try:
            return await _run_boot(config, home, ready, learned, resync_notice or repair_notice)
        except ResyncRequired as error:
            if resync_notice and not error.is_abandoned:
                break
            stamp = f"{wall_ms()}.{number}"
            if error.is_abandoned and not resync_notice and is_one_of_two(home):
                stamp += SUFFIX
                await trio.to_thread.run_sync(keep_content, home, stamp)
            moved = move_aside(home, stamp)
            notice = f"{error}: this node's Raft state was moved to {moved}, and the node resyncs from the mesh"
            say(notice)
            resync_notice = (
                resync_notice or notice
            )  # keep the first notice: later states held only data copied from peers
        except JoinedAsUntrusted:
            pass  # restart as an untrusted node
        except DamagedError as error:
            if error.stable_code == PART_DAMAGED and len(damaged) < FILES_MAX:
                damaged.add(error.what)
            if number == BOOTS_MAX + len(damaged) - 1 and time.monotonic() - started_at <= STABLE_BOOT_S:
                raise  # report the failing disk, instead of the clone error below
            repair_notice = _prepare_repair(config, home, error, f"{wall_ms()}.{number}")
            say(repair_notice)
        number += 1
        if time.monotonic() - started_at > STABLE_BOOT_S:
            number, damaged = 0, set()
    raise FencedError(
        "this node's Raft state was rejected repeatedly",
        why="another copy of this state directory keeps starting",
        hint="stop and remove the other copy, then start this node again",
        code="fenced.clone",
    )


def _prepare_repair(config: Config, home: Home, error: DamagedError, stamp: str) -> str:
    """Prepare a restart after damage and return a notice for the user. Raise if peers cannot replace the lost data."""
    if error.stable_code in RAFT_STATE_DAMAGED:
        return quarantine(home, config.passphrase, error, stamp)
    if error.stable_code != PART_DAMAGED or not has_trusted_peers(home):
        raise error
    return f"{error}: fetching a new copy from the other nodes"


async def _run_boot(config: Config, home: Home, ready: Ready, learned: dict[NodeId, str], notice: str = "") -> None:
    """Run one boot of the node, trusted or untrusted. Unwrap an exception group to the error that stopped it."""
    mesh_file = untrusted_mesh_file(home)
    https = None
    if home.front_socket.exists():
        from daemon.edge.front.control import take_over_port

        https = take_over_port(home, config.domains.https if config.domains.front and mesh_file is None else None)
    listeners = open_listeners(config, home, https) if mesh_file is None else open_guest_listeners(config, home)
    try:
        if isinstance(listeners, UntrustedListeners):
            from daemon.edge.untrusted.node import UntrustedNode

            assert mesh_file is not None, "only an untrusted node has these listeners"
            delete_empty_raft_state(home)
            await UntrustedNode(config, home, listeners, ready, mesh_file).run()
        else:
            from daemon.startup.node import Node

            await Node(config, home, listeners, ready, notice).run(learned)
    except BaseExceptionGroup as group:
        if not home.lock.exists():
            what, why = (
                f"the state directory {home.root} is missing",
                "it was removed or unmounted while the daemon was running",
            )
            raise FailedError(what, why=why, hint="restore or mount it, then start the node again") from group
        errors = leaves_of(group)
        for leaf in errors:
            if isinstance(leaf, ResyncRequired):
                raise leaf from group
            if isinstance(leaf, FencedError) and leaf.stable_code == "fenced.diverged":
                raise ResyncRequired(f"{leaf.what} ({leaf.why})", is_abandoned=True) from group
        for leaf in errors:
            if isinstance(leaf, FreecloudError) or is_disk_failure(leaf):
                raise leaf from group
        raise
    finally:
        listeners.close()

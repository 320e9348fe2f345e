"""The loop of a member process: one thread waits for FUSE, the streams, the control socket and the flushes."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import os
from _socket import socket
from collections.abc import Callable
from math import inf
from typing import TYPE_CHECKING, Any

from mesh.errors import DamagedError, ProtocolError
from mesh.loop.allocator import HeapTrimmer, memory_in_use
from scheduler.runtimes.procfs import boottime
from scheduler.volumes.member import control
from scheduler.volumes.member.control import Duty, Failure, Options, Status
from scheduler.volumes.member.control_socket import Condition, Connection, ControlSocket
from scheduler.volumes.member.follower import Follower
from scheduler.volumes.member.interfaces import Limits
from scheduler.volumes.member.link import Link, StreamEnded
from scheduler.volumes.member.output import log
from scheduler.volumes.member.polling import READ, Poller
from scheduler.volumes.member.primary import Primary
from scheduler.volumes.member.repairs import Repairs
from scheduler.volumes.member.scrubbing import Scrubber
from scheduler.volumes.member.storage import DiskStorage, Worker
from scheduler.volumes.store.store import Store

if TYPE_CHECKING:
    from scheduler.volumes.filesystem.server import FileSystem

TICK_S = 1.0
"""The longest wait. The clock of the timeouts stands still while the machine sleeps, and that of the lease does not."""

ACKNOWLEDGEMENT_S = 0.001
"""After its own sync, a primary waits this long for an event, because a step without an acknowledgement is wasted."""

UNATTENDED_STOP_S = 5.0
"""The limit of a clean stop that no daemon waits for."""


class Process:
    def __init__(self, options: Options, duty: Duty, store: Store) -> None:
        self._options, now = options, boottime()
        self._storage, self._poller = DiskStorage(store), Poller()
        limits = Limits(silence_s=options.silence_s)
        self._primary: Primary | None = None
        self._machine: Primary | Follower
        if options.role == control.PRIMARY:
            writer = int.from_bytes(os.urandom(8))
            self._machine = self._primary = Primary(options, duty, self._storage, limits, writer, now)
        else:
            self._machine = Follower(options, duty, self._storage, limits, now)
        self._files: FileSystem | None = None
        self._links: dict[str, Link] = {}
        self._lease_until = duty.lease_until
        self._scrubber = Scrubber(store, self._primary, now + options.scrub_delay_s)
        self._repairs = Repairs(store)
        self._has_damaged_chunks = False
        self._unsendable = ""
        self._trimmer = HeapTrimmer(memory_in_use)
        self._tick_at = now
        self._exit_at = inf
        self.control = ControlSocket(options.store, self._poller, self._handle, self.status)
        for worker in self._storage.workers:
            self._watch(worker)
        self._watch_sigterm()

    def _watch(self, worker: Worker) -> None:
        self._poller.add(worker.descriptor, lambda events: worker.finish())

    def _watch_sigterm(self) -> None:
        reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)

        def stop(events: int) -> None:
            os.read(reader, 64)
            self._stop_unattended()

        _signal.set_wakeup_fd(writer)
        _signal.signal(_signal.SIGTERM, lambda number, frame: None)
        self._poller.add(reader, stop)

    def _begin_stop(self) -> None:
        self._machine.begin_stop()
        self._close_dropped_links()

    def _stop_unattended(self) -> None:
        self._exit_at = min(self._exit_at, boottime() + UNATTENDED_STOP_S)
        self._begin_stop()

    def status(self) -> Status:
        now = boottime()
        is_full = self._storage.is_full if self._files is None else self._files.is_full
        stalled_s = max(0.0, now - self._storage.sync_started_at) if self._storage.is_syncing else 0.0
        status = self._machine.status(now)
        return status._replace(pid=os.getpid(), is_full=is_full, damage=self._damage(), stalled_s=stalled_s)

    def _repair(self, now: float) -> None:
        self._has_damaged_chunks = bool(self._storage.store.content.damaged)
        if self._has_damaged_chunks:
            self._repairs.request(self._links, now)
            return
        log("all damaged chunks are repaired or deleted")
        if self._files is not None:
            self._files.damage = ""

    def _damage(self) -> str:
        """Describe the damage that no other member has repaired."""
        if damage := self._scrubber.damage or self._unsendable or self._repairs.damage():
            return damage
        return self._files.damage if self._files is not None and not self._storage.store.content.damaged else ""

    def run(self) -> None:
        """Run until a clean stop. Any exception must end the process."""
        deadline = boottime()
        while not self._machine.is_stopped:
            ready = self._poller.poll(min(TICK_S, deadline - boottime()))
            if self._primary is not None and boottime() >= self._lease_until:
                raise Failure(control.LEASE_ENDED, "the daemon did not renew the lease")
            self._poller.dispatch(ready)
            now = boottime()
            self._step(now)
            has_synced = self._storage.dispatch()  # after the frames were sent, so that both disks work at once
            deadline = self._follow_sync(now) if has_synced else self._deadline(now)

    def _follow_sync(self, now: float) -> float:
        """Do what is urgent after a sync in the loop, and return the time of the next step."""
        if self._primary is None:
            self._use_links(Link.send, now)  # the acknowledgement must not wait until frames are applied
        elif not self._primary.duty.is_alone:
            return boottime() + ACKNOWLEDGEMENT_S
        return now

    def _step(self, now: float) -> None:
        if self._primary is None and self.control.owner is None:
            self._stop_unattended()
        if now >= self._exit_at:
            raise Failure(
                control.CRASHED, f"the process was told to end, and could not stop in {UNATTENDED_STOP_S:g} s"
            )
        if now >= self._tick_at:
            self._tick_at = now + TICK_S
            self._storage.check_space()
            self._trimmer.maybe_trim(TICK_S)
        self._use_links(Link.receive, now)
        if now >= self._scrubber.deadline:
            self._scrubber.step(now)
        if self._has_damaged_chunks or self._storage.store.content.damaged:
            self._repair(now)
        self._machine.advance(now)
        if self._files is None and self._primary is not None and self._primary.wants_files:
            self._mount(self._primary)
            self._machine.advance(now)
        self._use_links(Link.send, now)
        if self._files is not None:
            self._poller.wait_for(self._files.fileno(), READ if self._files.is_reading else 0)
            if self._machine.is_stopped:
                self._files.close()
        self.control.answer(now)

    def _deadline(self, now: float) -> float:
        deadline = min(self._machine.deadline(now), self.control.deadline, self._scrubber.deadline)
        if self._primary is not None:
            deadline = min(deadline, self._lease_until)
        for link in self._links.values():
            deadline = min(deadline, link.deadline())
        return deadline

    def _mount(self, primary: Primary) -> None:
        from scheduler.volumes.filesystem import mounting
        from scheduler.volumes.filesystem.owners import Owners
        from scheduler.volumes.filesystem.server import FileSystem

        mount = self._options.mount
        assert mount is not None
        try:
            device = mounting.mount(mount.point)
        except mounting.MountError as error:
            raise Failure(control.NO_MOUNT, str(error)) from error
        owners = Owners(mount.first_id, mount.id_count, mount.first_group)
        self._files = files = FileSystem(self._storage.store, device, owners, mount.point)
        self._poller.add(files.fileno(), lambda events: files.serve())
        primary.attach(files)
        log(f"mounted at position {primary.committed}")

    # Streams.

    def _use_links(self, action: Callable[[Link, float], None], now: float) -> None:
        for link in list(self._links.values()):
            try:
                action(link, now)
            except (StreamEnded, ProtocolError) as error:
                self._end_link(link, error)
            except DamagedError as error:
                if action is not Link.send:
                    raise
                self._unsendable = str(error)  # sending only reads, so the app can go on with the rest of the store
                self._end_link(link, error)

    def _end_link(self, link: Link, reason: Exception) -> None:
        log(f"the stream of member {link.peer_id} has ended: {reason}")
        self._machine.disconnect(link.peer_id)
        self._links.pop(link.peer_id).close()

    def _close_dropped_links(self) -> None:
        for peer_id in list(self._links):
            if not self._machine.is_connected(peer_id):
                self._links.pop(peer_id).close()

    # Requests of the daemon.

    def _handle(self, connection: Connection, request: dict[str, Any], passed: socket | None) -> Condition | None:
        operation = request.get("op")
        if operation == control.STREAM and passed is not None:
            self._open_link(request["peer"], request["epoch"], passed)
        elif operation == control.DUTY:
            return self._set_duty(control.read_duty(request["duty"]))
        elif operation == control.WATCH:
            connection.is_watching = True
            return None
        elif operation == control.STOP:
            self._begin_stop()
            return lambda: self._machine.is_stopped
        elif operation == control.ADOPT:
            return self._adopt(connection)
        elif operation == control.BARRIER and self._primary is not None:
            primary, position = self._primary, self._primary.request_barrier()
            return lambda: primary.committed >= position
        elif operation == control.LEASE:
            self._lease_until = request["until"]
        elif operation != control.STATUS:
            raise Failure(control.REFUSED, f"a {self._options.role} does not take the request {operation!r}")
        return lambda: True

    def _open_link(self, peer_id: str, epoch: int, stream: socket) -> None:
        self._machine.connect(peer_id, epoch, boottime())
        if peer_id in self._links:
            self._links.pop(peer_id).close()
        self._close_dropped_links()
        self._links[peer_id] = Link(
            peer_id, stream, self._machine, self._repairs, self._poller, self._options.silence_s
        )

    def _set_duty(self, duty: Duty) -> Condition:
        machine = self._machine
        if duty._replace(lease_until=0) != machine.duty._replace(lease_until=0):
            log(f"new duty: {duty}")
        machine.set_duty(duty, boottime())
        self._lease_until = duty.lease_until
        self._close_dropped_links()
        return lambda: not machine.duty.is_cut_off or self.status().is_cut_off

    def _adopt(self, connection: Connection) -> Condition | None:
        """Give a primary to a new daemon. A follower stops instead, and the daemon sees the connection close."""
        if self._primary is None:
            self._stop_unattended()
            return None
        self.control.owner = connection
        return lambda: True

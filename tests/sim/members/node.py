"""A double of the member process and its streams. As in the real loop, a machine runs on events and deadlines."""

from __future__ import annotations

from collections import deque
from math import inf

from scheduler.volumes.member import control, messages
from scheduler.volumes.member.control import Options
from scheduler.volumes.member.follower import Follower
from scheduler.volumes.member.primary import Primary
from tests.sim.members.disk import LIMITS, Files, Platter, Storage

PIPE_BYTES = 3000


class Pipe:
    """One direction of a stream, with a bounded buffer. Its speed is that of the slower node."""

    def __init__(self):
        self.packets = deque()  # of (time of arrival, bytes)
        self.size = 0
        self.free_at = 0.0
        self.is_closed = False


class Link:
    def __init__(self, peer, incoming, outgoing, now):
        self.peer, self.incoming, self.outgoing = peer, incoming, outgoing
        self.decoder = messages.Decoder()
        self.held = None
        self.heard_at = now
        self.is_blocked = False


class Node:
    def __init__(self, name, world):
        self.id, self.world = name, world
        self.platter = Platter()
        self.machine = self.storage = self.files = None
        self.links = {}
        self.down_until = self.isolated_until = self.paused_until = self.uninformed_until = self.full_until = 0.0
        self.bytes_per_s = 1e6
        self.wake_at = inf

    @property
    def is_primary(self):
        return isinstance(self.machine, Primary)

    @property
    def is_isolated(self):
        return self.world.now < self.isolated_until

    def status(self):
        """Return the status, or None if the node cannot be asked."""
        if self.machine is None or self.is_isolated or self.world.now < self.paused_until:
            return None
        return self.machine.status(self.world.now)

    def start(self, role, duty):
        world, options = self.world, Options("", "group", self.id, role)
        self.storage = Storage(self)
        if role == control.PRIMARY:
            self.machine = Primary(options, duty, self.storage, LIMITS, world.random.getrandbits(64), world.now)
        else:
            self.machine = Follower(options, duty, self.storage, LIMITS, world.now)
        self.wake()

    def kill(self):
        for peer_id in list(self.links):
            self.close(peer_id)
        self.machine = self.storage = self.files = None

    def cut_power(self):
        self.kill()
        self.platter.cut_power(self.world.random)

    def wake(self):
        self.wake_at = self.world.now

    def set_duty(self, duty):
        if duty != self.machine.duty:
            self.machine.set_duty(duty, self.world.now)
            self.close_dropped_links()

    def close_dropped_links(self):
        for peer_id in list(self.links):
            if not self.machine.is_connected(peer_id):
                self.close(peer_id)
        self.wake()

    def attach(self, peer, epoch, incoming, outgoing):
        self.machine.connect(peer.id, epoch, self.world.now)
        if peer.id in self.links:
            self.close(peer.id)
        self.close_dropped_links()
        self.links[peer.id] = Link(peer, incoming, outgoing, self.world.now)

    def close(self, peer_id):
        self.links.pop(peer_id).outgoing.is_closed = True

    def tick(self):
        now, machine = self.world.now, self.machine
        if machine is None or now < self.paused_until:
            return
        is_full = now < self.full_until and not self.is_primary
        has_event = self.storage.run_jobs() | (is_full != self.storage.is_full)
        self.storage.is_full = is_full
        for link in list(self.links.values()):
            has_event |= self._receive(link, now)
        if not has_event and now < self.wake_at:
            return
        machine.advance(now)
        if self.is_primary and machine.wants_files:
            self.files = Files(lambda position: self.world.on_synced(self, self.storage.key(position)))
            self.world.on_mount(self)
            machine.attach(self.files)
            machine.advance(now)
        for link in self.links.values():
            self._send(link, now)
        sending = [machine.send_deadline(each.peer.id) for each in self.links.values() if not each.is_blocked]
        self.wake_at = min([machine.deadline(now), *sending])

    def _receive(self, link, now):
        """Pass on what has arrived, and return whether anything has happened."""
        pipe, is_reachable = link.incoming, not self.is_isolated and not link.peer.is_isolated
        has_event = link.is_blocked and link.outgoing.size < PIPE_BYTES
        while link.held or (is_reachable and pipe.packets and pipe.packets[0][0] <= now):
            link.heard_at = now
            if link.held is None:
                _, data = pipe.packets.popleft()
                pipe.size -= len(data)
                link.decoder.feed(data)
                link.held, has_event = link.decoder.next_message(), True
            if not self.machine.receive(link.peer.id, link.held, now):
                break
            link.held, has_event = None, True
        has_ended = is_reachable and pipe.is_closed and (link.held or not pipe.packets)
        if has_ended or now - link.heard_at > LIMITS.silence_s:
            self.machine.disconnect(link.peer.id)
            self.close(link.peer.id)
            return True
        return has_event

    def _send(self, link, now):
        pipe, speed = link.outgoing, min(self.bytes_per_s, link.peer.bytes_per_s)
        while pipe.size < PIPE_BYTES and (message := self.machine.next_message(link.peer.id, now)) is not None:
            data = messages.encode(message)
            pipe.free_at = max(now, pipe.free_at) + len(data) / speed
            pipe.packets.append((pipe.free_at + self.world.random.uniform(0, 0.01), data))
            pipe.size += len(data)
        link.is_blocked = pipe.size >= PIPE_BYTES

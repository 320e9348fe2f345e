"""The choice of a replica's `$PORT`."""

from __future__ import annotations

import random
import socket
from dataclasses import replace

import pytest
import trio

from consensus.ledger.features.volume_records import AddVolume, KeepPort, for_volumes
from daemon.version import FEATURE_LEVEL
from scheduler.agent.kept_ports import KeptPorts, following
from scheduler.manifest.listening_spec import Listening
from scheduler.manifest.manifest import VolumeSpec
from scheduler.ports import free_port
from tests.unit.scheduler.test_diagnosis import PLAN
from tests.unit.scheduler_runtime.node import MANIFEST, LocalLedger

WITH_VOLUME = replace(PLAN, volumes=(VolumeSpec("data", "data"),))


@pytest.fixture
def ledger():
    made = LocalLedger(FEATURE_LEVEL)
    made.deploy(MANIFEST, "source")
    return made


@pytest.fixture
def port():
    return free_port(random.Random())


def kept_ports(ledger, folder, held=()):
    made = KeptPorts(ledger.me.node_id, ledger, folder / "ports", random.Random(1), lambda plan: set(held))
    made.load()
    return made


async def test_an_app_that_gets_its_first_volume_keeps_the_port_that_it_ran_on(ledger, port, tmp_path):
    ports = kept_ports(ledger, tmp_path)
    ledger.say(for_volumes(AddVolume("web", "data", "0" * 16)))
    async with trio.open_nursery() as nursery, ledger.watch() as changes:
        nursery.start_soon(ports.run)
        ports.note(PLAN, port)
        await changes.receive()
        nursery.cancel_scope.cancel()
    assert kept_ports(ledger, tmp_path / "another node").choose(WITH_VOLUME, 0) == port
    assert kept_ports(LocalLedger(), tmp_path).choose(WITH_VOLUME, 0) == port  # from the node's own note
    ledger.say(for_volumes(KeepPort("web", port + 1)))
    assert ledger.state.volumes.apps["web"].port == port


def test_a_taken_port_is_replaced_for_one_run_only(ledger, port, tmp_path):
    ports = kept_ports(ledger, tmp_path)
    ports.note(WITH_VOLUME, port)
    with socket.create_server(("127.0.0.1", port)):
        other = ports.choose(WITH_VOLUME, port)
    ports.note(WITH_VOLUME, other)
    assert (ports.missed(WITH_VOLUME, other), ports.choose(WITH_VOLUME, other)) == (port, port)
    assert ports.missed(WITH_VOLUME, port) == ports.missed(PLAN, other) == 0


def test_no_other_app_gets_a_kept_port(ledger, tmp_path):
    other = replace(PLAN, app="other")
    first_choice = kept_ports(ledger, tmp_path).choose(other, 0)
    ledger.say(for_volumes(AddVolume("web", "data", "0" * 16)))
    ledger.say(for_volumes(KeepPort("web", first_choice)))
    assert kept_ports(ledger, tmp_path).choose(other, 0) != first_choice
    assert kept_ports(ledger, tmp_path).choose(other, first_choice) != first_choice


def test_a_replica_without_volumes_gets_its_port_again_unless_another_has_it(ledger, port, tmp_path):
    assert kept_ports(ledger, tmp_path).choose(PLAN, port) == port
    assert kept_ports(ledger, tmp_path, held=[port]).choose(PLAN, port) != port


def test_only_the_missed_port_is_followed():
    assert following(Listening(), 0) == Listening()
    assert following(Listening(), 20001) == Listening(is_followed=True, found_port=20001, is_settled=True)
    own = Listening(is_followed=True, found_port=3000)
    assert following(own, 20001) == own

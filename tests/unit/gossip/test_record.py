"""Records: numbering, rate, size, and whose are believed."""

from __future__ import annotations

from dataclasses import replace

import msgpack
import pytest

from gossip.record import (
    RECORD,
    RECORD_BYTES_MAX,
    SIGNING_DOMAIN,
    NodeRecord,
    RecordStore,
    ReplicaHealth,
    ReplicaPressure,
    ReplicaReport,
    ReplicaStage,
    SignedRecord,
    fit_record,
)
from mesh.errors import ExhaustedError
from tests.unit.gossip.network import a_record, id_of, public_key, sign_as, verify


def a_record_store(name: str, *, boot: int = 1) -> RecordStore:
    return RecordStore(id_of(name), boot_counter=boot, gauge_interval_s=10.0, sign=sign_as(name), verify=verify)


def signed(name: str, boot: int, version: int, *, signer: str | None = None, **changes: object) -> SignedRecord:
    encoded = RECORD.encode(a_record(name, boot_counter=boot, version=version, **changes))
    return SignedRecord(id_of(name), boot, version, encoded, sign_as(signer or name)(SIGNING_DOMAIN, encoded))


def a_replica(number: int) -> ReplicaReport:
    return ReplicaReport(f"{number:026}", "web", 1, 12, ReplicaHealth.HEALTHY, 40000, 0, "d" * 120)


def test_the_first_record_is_issued_at_once_and_numbered() -> None:
    store = a_record_store("a")
    store.publish(5.0, a_record("a"))
    assert store.next_deadline() == 5.0
    issued = store.issue(5.0)
    assert issued is not None and (issued.boot_counter, issued.version) == (1, 1)
    assert verify(public_key("a"), SIGNING_DOMAIN, issued.record, issued.signature)
    assert store.issue(5.0) is None


def test_an_unchanged_record_is_not_issued_again() -> None:
    store = a_record_store("a")
    store.publish(5.0, a_record("a"))
    store.issue(5.0)
    store.publish(6.0, a_record("a", version=77))
    assert store.issue(100.0) is None


def test_load_alone_waits_its_time_and_anything_else_takes_it_along() -> None:
    store = a_record_store("a")
    store.publish(0.0, a_record("a"))
    store.issue(0.0)
    store.publish(1.0, a_record("a", load_percent=50))
    assert store.issue(9.9) is None
    assert store.next_deadline() == 10.0
    store.publish(2.0, a_record("a", load_percent=60, leader="b"))
    issued = store.issue(2.0)
    assert issued is not None
    assert RECORD.decode(issued.record).load_percent == 60  # type: ignore[attr-defined]


def test_a_newer_record_of_another_is_kept_and_an_older_one_is_not() -> None:
    store = a_record_store("a")
    assert store.accept(1.0, signed("b", 1, 2), public_key("b"))
    assert not store.accept(2.0, signed("b", 1, 1), public_key("b"))
    assert not store.accept(2.0, signed("b", 1, 2), public_key("b"))
    assert store.accept(3.0, signed("b", 2, 1), public_key("b"))
    held = store.get(id_of("b"))
    assert held is not None and (held.record.boot_counter, held.heard_at) == (2, 3.0)


@pytest.mark.parametrize(
    "forged",
    [
        signed("b", 1, 5, signer="c"),
        replace(signed("b", 1, 4), version=9),
        replace(signed("c", 1, 5), node_id=id_of("b")),
        replace(signed("b", 1, 5), record=b"junk", signature=sign_as("b")(SIGNING_DOMAIN, b"junk")),
    ],
)
def test_a_record_that_its_owner_did_not_sign_so_is_refused(forged: SignedRecord) -> None:
    store = a_record_store("a")
    assert not store.accept(0.0, forged, public_key("b"))
    assert store.get(id_of("b")) is None
    assert store.refused == 1


def test_a_forgotten_life_is_outnumbered() -> None:
    store = a_record_store("a", boot=1)
    store.publish(0.0, a_record("a"))
    store.issue(0.0)
    assert not store.accept(1.0, signed("a", 9, 3), public_key("a"))
    issued = store.issue(1.0)
    assert issued is not None and (issued.boot_counter, issued.version) == (9, 4)


def test_stages_never_keep_a_list_of_replicas_from_fitting() -> None:
    def starting(count: int) -> NodeRecord:
        replicas = (replace(a_replica(number), stage=ReplicaStage.PREPARING) for number in range(count))
        return fit_record(a_record("a", replicas=tuple(replicas)))

    assert {report.stage for report in starting(60).replicas} == {ReplicaStage.PREPARING}
    assert {report.stage for report in starting(80).replicas} == {ReplicaStage.NONE}


def test_details_and_then_bundles_make_room() -> None:
    record = a_record("a", replicas=tuple(map(a_replica, range(40))), bundles=("b" * 16,) * 60)
    small = fit_record(record)
    assert len(RECORD.encode(small)) <= RECORD_BYTES_MAX
    assert len(small.replicas) == 40
    assert not any(report.detail for report in small.replicas)


def test_the_bundles_that_are_named_first_stay_the_longest() -> None:
    bundles = tuple(f"{number:016x}" for number in range(60))
    small = fit_record(a_record("a", replicas=tuple(map(a_replica, range(66))), bundles=bundles))
    assert 0 < len(small.bundles) < 60
    assert small.bundles == bundles[: len(small.bundles)]


def test_too_many_replicas_are_refused_by_name_and_the_last_record_stands() -> None:
    store = a_record_store("a")
    store.publish(0.0, a_record("a"))
    store.issue(0.0)
    with pytest.raises(ExhaustedError) as caught:
        store.publish(1.0, a_record("a", replicas=tuple(map(a_replica, range(100)))))
    assert caught.value.stable_code == "limit.record"
    assert store.issue(100.0) is None


def test_pressure_alone_waits_its_time_and_a_condition_does_not() -> None:
    store = a_record_store("a")
    store.publish(0.0, a_record("a"))
    store.issue(0.0)
    store.publish(1.0, a_record("a", pressures=(ReplicaPressure("web-1", 100, 0),)))
    assert store.next_deadline() == 10.0
    store.publish(2.0, a_record("a", conditions=("disk-full",)))
    assert store.next_deadline() == 2.0


@pytest.mark.parametrize(
    ("fields", "version"),
    [
        ({}, 1),
        ({"programs": ("python3",)}, 2),
        ({"api_url": "https://a.example"}, 3),
        ({"pressures": (ReplicaPressure("web-1", 100, 80),)}, 4),
        ({"conditions": ("disk-full",)}, 4),
    ],
)
def test_a_record_of_every_version_is_read(fields: dict[str, object], version: int) -> None:
    record = a_record("a", **fields)
    encoded = RECORD.encode_oldest(record)
    assert msgpack.unpackb(encoded)[1] == version
    assert RECORD.decode(encoded, NodeRecord) == record


@pytest.mark.parametrize("count", [1, 20, 40, 55, 66])
def test_pressures_displace_nothing_and_the_first_ones_stay(count: int) -> None:
    calm = a_record("a", replicas=tuple(map(a_replica, range(count))), bundles=("b" * 16,) * 20)
    pressures = tuple(ReplicaPressure(report.replica_id, 400, 95) for report in calm.replicas)
    small = fit_record(replace(calm, pressures=pressures))
    assert len(RECORD.encode(small)) <= RECORD_BYTES_MAX
    assert replace(small, pressures=()) == fit_record(calm)
    assert small.pressures == pressures[: len(small.pressures)]
    assert count > 1 or small.pressures == pressures


def test_conditions_never_make_a_record_too_large() -> None:
    conditions = tuple(f"{number:096}" for number in range(16))
    small = fit_record(a_record("a", replicas=tuple(map(a_replica, range(66))), conditions=conditions))
    assert 0 < len(small.conditions) < 16
    assert small.conditions == conditions[: len(small.conditions)]

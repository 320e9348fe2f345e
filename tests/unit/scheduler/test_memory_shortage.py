"""The choice of the run that is killed when a machine runs short, and the ceilings of runs without a limit."""

from __future__ import annotations

from scheduler.runtimes.capacity import Quota, app_memory_bytes
from scheduler.runtimes.memory_shortage import GROWTH_BYTES, MIB, RunMemory, available_bytes, ceiling, victim

POSTGRES, STATED = RunMemory(900 * MIB, None), RunMemory(500 * MIB, 512 * MIB)
SMALL, LARGE, TINY = RunMemory(40 * MIB, 0), RunMemory(300 * MIB, 0), RunMemory(5 * MIB, 0)


def test_the_victim_exceeds_its_reservation_the_most():
    assert victim([POSTGRES, STATED, SMALL, LARGE]) == 3
    assert victim([POSTGRES, STATED, SMALL]) == 2
    assert victim([POSTGRES, STATED, TINY]) == 1


def test_nothing_is_killed_in_vain_and_postgres_never():
    assert victim([POSTGRES, TINY]) is None


def test_a_ceiling_lets_a_run_take_what_is_spare():
    assert ceiling(LARGE, [SMALL, LARGE], 100 * MIB) == 400 * MIB
    assert ceiling(LARGE, [POSTGRES, SMALL, LARGE], -10 * MIB) == 300 * MIB + GROWTH_BYTES


def test_a_small_run_can_grow_while_a_larger_one_holds_the_memory():
    assert ceiling(SMALL, [SMALL, LARGE], 0) == 300 * MIB


def test_the_daemon_keeps_a_share():
    assert [app_memory_bytes(mib * MIB) // MIB for mib in (128, 512, 2048, 16384)] == [64, 416, 1843, 15872]


def test_caches_in_the_apps_cgroup_count_as_available(tmp_path):
    (tmp_path / "memory.current").write_text(str(100 * MIB))
    caches = {"anon": 30, "active_file": 20, "inactive_file": 40, "slab_reclaimable": 10}
    (tmp_path / "memory.stat").write_text("".join(f"{name} {mib * MIB}\n" for name, mib in caches.items()))
    assert available_bytes(Quota(memory_bytes=100 * MIB, memory_group=tmp_path)) == 70 * MIB

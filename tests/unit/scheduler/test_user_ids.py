"""Apps' user ids in a user namespace, with doubles of the kernel's id maps."""

from __future__ import annotations

import errno
import json
import os
from itertools import chain
from pathlib import Path

import pytest

from scheduler.runtimes import user_ids
from scheduler.runtimes.user_ids import UserTable, has_derived_ids, mapped_ids, spare_ids

FIRST = 500_000_000


def mapped(folder: Path, users: str, groups: str) -> list[range]:
    (folder / "uid_map").write_text(users)
    (folder / "gid_map").write_text(groups)
    return mapped_ids(str(folder))


def test_only_ids_that_are_mapped_as_user_and_as_group_are_used(tmp_path: Path) -> None:
    assert has_derived_ids(mapped_ids(str(tmp_path)))  # a kernel without user namespaces
    assert has_derived_ids(mapped(tmp_path, "0 0 4294967295\n", "0 0 4294967295\n"))
    rootless = mapped(tmp_path, "  0 1000 1\n  1 100000 65536\n", "0 1000 1\n1 100000 50000\n")
    assert (has_derived_ids(rootless), rootless) == (False, [range(1), range(1, 50001)])
    assert spare_ids(mapped(tmp_path, "0 1000 1\n", "0 1000 1\n")) == []


def test_spare_ids_leave_out_root_and_nobody() -> None:
    spare = set(chain(*spare_ids([range(65537)])))
    assert len(spare) == user_ids.TABLE_IDS_MAX
    assert 65536 in spare and not spare & {0, 1000, 65534, 65535}


def test_no_two_names_share_an_id_and_a_restart_keeps_them(tmp_path: Path) -> None:
    ids = [range(FIRST, FIRST + 10), range(FIRST + 100, FIRST + 110)]
    table = UserTable(ids, tmp_path, "node")
    given = {f"web-{number}": table.id_of(f"web-{number}") for number in range(20)}
    assert set(given.values()) == set(chain(*ids))
    restarted = UserTable(ids, tmp_path, "node")
    assert {name: restarted.id_of(name) for name in reversed(given)} == given
    assert UserTable([range(FIRST + 500, FIRST + 501)], tmp_path, "node").id_of("web-1") == FIRST + 500


@pytest.mark.parametrize("content", ["", "[1]", "null", '{"web-1": "0"}', '{"web-1": 0}'])
def test_a_damaged_table_is_replaced(tmp_path: Path, content: str) -> None:
    (tmp_path / ".users.json").write_text(content)
    assert UserTable([range(FIRST, FIRST + 1)], tmp_path, "node").id_of("web-1") == FIRST


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="chown needs root")
def test_an_id_is_reused_only_when_nothing_has_it(tmp_path: Path) -> None:
    (tmp_path / "apps").mkdir()
    table = UserTable([range(FIRST, FIRST + 4)], tmp_path / "apps", "node")

    def occupy(name: str, directory: str) -> int:
        (tmp_path / directory).mkdir(parents=True)
        os.chown(tmp_path / directory, table.id_of(name), -1)
        return table.id_of(name)

    kept = {occupy("web-1", "apps/web-1/tmp"), occupy("web.build", "builds/web/cache")}
    assert not kept & {table.id_of(f"web.cron.{number}") for number in range(20)}
    assert {table.id_of("web-1"), table.id_of("web.build")} == kept
    assert len(json.loads((tmp_path / "apps/.users.json").read_text())) <= 4
    occupy("web.run.1", "apps/.runs/1/tmp")
    occupy("web-2", "apps/web-2/tmp")
    with pytest.raises(OSError, match="all 4 user ids") as raised:
        table.id_of("web-3")
    assert raised.value.errno == errno.EUSERS

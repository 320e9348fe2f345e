"""The memory and disk sizes in a manifest that `freecloud init` saves."""

from __future__ import annotations

import pytest

from scheduler.manifest.manifest import MIB
from tests.unit.daemon.test_detection import FLASK, manifest

APP = {"requirements.txt": "flask", "app.py": FLASK}


@pytest.mark.parametrize(("files", "size_mib"), [(APP, 256), ({"index.html": "hello"}, 128)])
def test_a_detected_size_is_a_reservation_and_no_limit(files: dict[str, str], size_mib: int) -> None:
    resources = manifest(files, arguments=None).resources
    assert not resources.has_memory_limit
    assert (resources.memory_reserved_bytes, resources.memory_bytes) == (size_mib * MIB, size_mib * MIB)


def test_a_stored_limit_stays_one() -> None:
    resources = manifest(APP, arguments=None, stored={"resources.memory": "100Mi"}).resources
    assert (resources.has_memory_limit, resources.memory_bytes, resources.memory_reserved_bytes) == (
        True,
        100 * MIB,
        None,
    )


def test_only_a_stored_disk_size_is_saved() -> None:
    files = {
        "package.json": '{"dependencies": {"next": "15"}, "scripts": {"build": "next build", "start": "next start"}}'
    }
    assert manifest(files).resources.disk_bytes == 2048 * MIB
    assert not manifest(files, arguments=None).resources.is_disk_reserved
    stored = manifest(files, arguments=None, stored={"resources.disk": "1Gi"}).resources
    assert (stored.is_disk_reserved, stored.disk_bytes) == (True, 1024 * MIB)

"""Choosing a version of Caddy, on the machine and in a double of conda-forge."""

import pytest

from daemon.apps.packages import programs
from daemon.apps.packages.channel import Channel
from daemon.apps.packages.programs import Programs, show_version, version_of
from mesh.errors import RefusedError
from tests.tools.conda_channel import conda_channel

pytestmark = pytest.mark.slow


def script(version):
    return f"#!/bin/sh\necho v{version}\n"


def on_the_machine(monkeypatch, folder, *versions):
    for version in versions:
        (folder / version).write_text(script(version))
        (folder / version).chmod(0o755)
    monkeypatch.setattr(programs, "_candidates", lambda name: [(folder / version, 0) for version in versions])


async def chosen(find):
    return show_version(await version_of((await find("caddy")).path, "caddy"))


async def test_the_installed_copy_is_replaced_once_a_good_version_exists(tmp_path, monkeypatch):
    on_the_machine(monkeypatch, tmp_path)
    events = []
    with conda_channel() as channel:

        def restart(*published):
            for version in published:
                channel.publish("caddy", version, {"bin/caddy": script(version)})
            return Programs(source, lambda kind, text: events.append(text))

        source = Channel(tmp_path / "packages", channel.url)
        assert await chosen(restart("2.11.2", "2.11.6", "2.11.7")) == "2.11.2"
        find = restart()
        assert [await chosen(find), await chosen(find)] == ["2.11.2", "2.11.2"]
        await source.delete_index()
        assert await chosen(restart("2.11.8")) == "2.11.8"
        assert await chosen(restart("2.11.9")) == "2.11.8"
    assert len(events) == 3
    assert events[1].startswith("this node's caddy is version 2.11.2, and installing a later one failed")
    assert events[2].startswith("installed caddy 2.11.8 from conda-forge")


@pytest.mark.parametrize(
    ("versions", "best"), [(("2.11.2", "2.11.7", "2.11.3"), "2.11.3"), (("2.11.0", "2.11.6", "2.11.1"), "2.11.1")]
)
async def test_the_best_of_the_machines_versions_is_chosen(tmp_path, monkeypatch, versions, best):
    on_the_machine(monkeypatch, tmp_path, *versions)
    assert await chosen(Programs(Channel(tmp_path, "none"), print)) == best


async def test_a_skipped_version_is_never_run(tmp_path, monkeypatch):
    on_the_machine(monkeypatch, tmp_path, "2.11.7")
    with pytest.raises(RefusedError, match=r"other than 2\.11\.6 and 2\.11\.7: this node's caddy is version 2\.11\.7"):
        await Programs(Channel(tmp_path, "none"), print)("caddy")

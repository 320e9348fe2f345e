"""What a container has written at the path of a new volume, and whether that volume can start with it."""

from types import SimpleNamespace

import pytest

from consensus.ledger.features.volume_records import AppVolumes, Volume
from daemon.deploys.steps.container_data import carrying_obstacle, new_mounts
from scheduler.manifest.manifest_reader import parse
from scheduler.volumes import seen_files
from scheduler.volumes.seen_files import Written


def write(path, text="text"):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.fixture
def layers(tmp_path):
    upper, image = tmp_path / "upper", tmp_path / "image"
    write(upper / "var/db/rows")
    write(upper / "plain")
    write(image / "app/seed/file")
    write(tmp_path / "outside/file")
    (image / "app/absolute").symlink_to("/var/db")
    (image / "app/relative").symlink_to("../../../var/db")
    (upper / "out").symlink_to(tmp_path / "outside")
    (upper / "loop").symlink_to("loop")
    (upper / "top").symlink_to("/")
    return [upper, image]


@pytest.mark.parametrize("path", ["/var/db", "/app/absolute", "/app/relative", "/top/var/db"])
def test_links_are_followed_as_the_container_would(layers, path):
    assert seen_files.resolve(layers, path) == "var/db"


@pytest.mark.parametrize("path", ["/app/seed", "/absent/db", "/plain", "/plain/db", "/out", "/loop", "/top"])
def test_only_a_folder_of_the_writable_layer_is_found_or_removed(layers, tmp_path, path):
    before = set(tmp_path.rglob("*"))
    seen_files.main("remove", path, "[]", *map(str, layers))
    assert (seen_files.resolve(layers, path), set(tmp_path.rglob("*"))) == (None, before)


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [("mounted.conf", "", Written.NOTHING), ("app.log", "line", Written.CHANGES), ("deep/a.db", "", Written.DATA)],
)
def test_logs_are_no_data_and_mount_points_no_changes(tmp_path, name, text, expected):
    write(tmp_path / "data" / name, text)
    assert seen_files.look(tmp_path, "data", ["/data/mounted.conf"]) is expected


@pytest.mark.parametrize(
    ("before", "after", "containers", "expected"),
    [
        ("", "volumes: {new: /data}", 1, ""),
        ("volumes: {old: /old}", "volumes: {old: /old, new: /data}", 1, ""),
        ("", "volumes: {new: /data}", 2, "the files of 2 replicas"),
        ("volumes: {old: /old}", "volumes: {old: /data}", 1, "web/old exists already"),
        ("", "mounts: {/data: php/old}", 1, "php/old exists already"),
        ("", "mounts: {/data: 'php/new:ro'}", 1, ""),
        ("", "mounts: {/data: far/new}", 1, "`freecloud volumes move far n1`"),
        ("", "volumes: {new: none}\nmounts: {/data: web/new}", 1, "a further mount"),
        ("mounts: {/old: php/old}", "volumes: {new: /data}", 1, "has those of php"),
    ],
)
def test_a_mount_that_cannot_start_with_the_files_has_a_reason(before, after, containers, expected):
    records = {app: AppVolumes(app, "node", "repository", volumes=(Volume("old", "id"),)) for app in ("web", "php")}
    records["far"] = AppVolumes("far", "other node", "repository")
    state = SimpleNamespace(volumes=SimpleNamespace(apps=records), members={"node": SimpleNamespace(name="n1")})
    before, after = (parse(f"name: web\nimage: web\n{lines}") for lines in (before, after))
    [mount] = new_mounts(state, before, after)
    why = carrying_obstacle(state, before, after, mount, ["node"] * containers)
    assert (mount.path, expected in why, bool(why)) == ("/data", True, bool(expected))

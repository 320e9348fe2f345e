"""The `volumes` section during outages, against a double of the daemon's client, and the extraction of a volume."""

from __future__ import annotations

import io
import signal
import tarfile
from pathlib import Path
from urllib.parse import parse_qsl

import pytest

from cli.backup import commands
from cli.backup.extract_volumes import write_folder
from cli.backup.passphrase import VARIABLE
from cli.main import parser_of
from daemon.backup.archiving import apps, drill, volumes
from daemon.backup.archiving.archive import Entry, Writer
from daemon.backup.archiving.encryption import ArchiveKey
from daemon.backup.archiving.sections import Context
from daemon.backup.archiving.volumes_format import with_digest
from mesh.errors import (
    DamagedError,
    FailedError,
    FreecloudError,
    MissingError,
    UnavailableError,
    UnreachableError,
)
from tests.unit.backup import test_apps


def volume(app, name="data", **fields):
    saved = {"snapshot": 1, "saved_at": "2026-01-01T00:00:00Z", "saved_age_s": 3 * 3600.0}
    return {"app": app, "name": name, "node": "n1", "state": "in-use", "path": name, "mounted_by": []} | saved | fields


class Mesh:
    """A double of the client, which also collects the entries as the archive. A new snapshot has the number 2."""

    def __init__(self, *listed):
        self.volumes, self.operations = list(listed), []
        self.snapshot_failure = self.import_failure = None
        self.export_failures, self.entries, self.warnings, self.imported = [], [], [], {}
        self.context = Context(self, Path(), str, self.warnings.append)

    def get(self, path):
        return {"volumes": self.volumes, "operations": [self.operations.pop()()] if self.operations else []}

    def lines(self, method, path, **_):
        if self.snapshot_failure:
            raise self.snapshot_failure
        yield from ({"snapshot": None}, {"snapshot": 2})

    def content(self, method, path, volume, snapshot, **_):
        yield f"{path.split('/')[3]}/{volume}".encode()
        if self.export_failures:
            raise self.export_failures.pop()
        yield b" of snapshot %d" % snapshot

    def send_file(self, method, path, content, **_):
        app, query, tar = path.split("/")[3], dict(parse_qsl(path.partition("?")[2])), content.read()
        if self.import_failure:
            raise self.import_failure
        self.imported[f"{app}/{query['volume']} on {query['node']}"] = tar
        self.volumes.append(volume(app, query["volume"]))
        return {"snapshot": 1, "node": query["node"]}

    def add(self, kind, header, body=()):
        self.entries.append((kind, header, b"".join(body)))

    def save(self):
        return volumes.save(self, self.context)["volumes"]

    def saved(self):
        return iter([Entry("volumes", kind, header, io.BytesIO(body)) for kind, header, body in self.entries])

    def restored(self):
        volumes.restore(self.saved(), (target := Mesh()).context)
        return target.imported


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr(volumes.time, "sleep", lambda seconds: None)


def test_each_volume_with_content_is_saved_from_a_new_snapshot():
    removed = volume("old", state="unused", path=None, node="n2")
    mesh = Mesh(volume("new", state="pending"), removed, volume("web", "a"), volume("web", "b", snapshot=None))
    assert (mesh.save(), mesh.warnings) == (3, [])
    assert mesh.restored() == {
        "old/data on n2": b"old/data of snapshot 2",
        "web/a on n1": b"web/a of snapshot 2",
        "web/b on n1": b"web/b of snapshot 2",
    }
    assert len(list(drill.isolated(mesh.saved(), mesh.context))) == 3


def test_without_a_new_snapshot_the_last_one_is_saved_with_its_age():
    mesh = Mesh(volume("web"))
    mesh.snapshot_failure = UnavailableError("n1 is down")
    assert (mesh.save(), mesh.context.omissions) == (1, [])
    assert mesh.warnings == [
        "volume web/data was saved as of 2026-01-01T00:00:00Z, 3 hours before the backup: n1 is down"
    ]
    assert mesh.restored() == {"web/data on n1": b"web/data of snapshot 1"}


@pytest.mark.parametrize(("failure", "number"), [(UnreachableError("ended early"), 2), (MissingError("no part"), 1)])
def test_an_export_that_breaks_off_is_repeated_and_only_the_whole_one_is_restored(failure, number):
    mesh = Mesh(volume("web"))
    mesh.export_failures = [failure]
    assert (mesh.save(), len(mesh.entries), len(mesh.warnings)) == (1, 2, 2 - number)
    assert mesh.restored() == {"web/data on n1": b"web/data of snapshot %d" % number}


@pytest.mark.parametrize("has_snapshot", [True, False])
def test_a_volume_that_cannot_be_saved_is_an_omission_and_its_app_is_saved_as_stopped(has_snapshot):
    mesh = Mesh(volume("web", snapshot=1 if has_snapshot else None))
    mesh.snapshot_failure, mesh.export_failures = FailedError("disk full"), [FailedError("disk full")] * 4
    assert (mesh.save(), mesh.restored()) == (0, {})
    (omission,) = mesh.context.omissions
    assert "web/data is not in the backup" in omission and "disk full; a restore leaves web stopped" in omission
    with pytest.raises(MissingError, match="disk full"):
        volumes_of = (entry for entry in mesh.saved() if entry.kind != "volume")
        write_folder(volumes_of, "web/data", Path("unused"), print)
    double = test_apps.Double()
    apps.save(double, Context(double, Path(), str, print, apps_lacking_volumes=mesh.context.apps_lacking_volumes))
    assert [header["app"]["is_stopped"] for kind, header, _ in double.entries if kind == "release"] == [True] * 3


def test_a_failure_of_the_destination_fails_the_backup():
    def add(kind, header, body):
        next(body)
        raise UnavailableError("the bucket does not answer")

    mesh = Mesh(volume("web"))
    mesh.add = add
    with pytest.raises(UnavailableError, match="bucket"):
        mesh.save()


def test_a_failed_import_ends_the_restore_and_a_repeat_keeps_what_exists():
    source, target = Mesh(volume("web", "a"), volume("web", "b")), Mesh()
    source.save()
    target.import_failure = FailedError("no space")
    with pytest.raises(FailedError, match=r"cannot restore volume web/a: no space.*no app was started"):
        volumes.restore(source.saved(), target.context)
    target.import_failure = None
    unsaved, target.snapshot_failure = volume("web", "a", snapshot=None), FailedError("no space")
    target.operations = [lambda: target.volumes.append(unsaved) or {"app": "web"}, lambda: {"app": "web"}]
    volumes.restore(source.saved(), target.context)
    assert list(target.imported) == ["web/b on n1"]
    kept, single = target.warnings
    assert "web/a exists" in kept and "web/a is only on its node" in single


def tar(*members):
    """Make an archive of (name, content) pairs and (name, type, link target) triples."""
    with tarfile.open(fileobj=(file := io.BytesIO()), mode="w") as archive:
        for name, *rest in members:
            info, content = tarfile.TarInfo(name), b""
            if len(rest) == 1:
                content, info.size, info.mode, info.mtime = rest[0], len(rest[0]), 0o4750, 7
            else:
                info.type, info.linkname = rest
            archive.addfile(info, io.BytesIO(content))
    return file.getvalue()


def entry(content, *, cut=None):
    body = b"".join(with_digest([content]))[:cut]
    return Entry("volumes", "volume", {"app": "web", "name": "data"}, io.BytesIO(body))


def tree(folder):
    return {
        str(path.relative_to(folder)): str(path.readlink()) if path.is_symlink() else path.is_dir() or path.read_bytes()
        for path in folder.rglob("*")
    }


def test_no_path_or_link_of_a_volume_leaves_the_folder(tmp_path):
    link, hard = tarfile.SYMTYPE, tarfile.LNKTYPE
    (tmp_path / "mine").write_bytes(b"mine")
    good = [("./", tarfile.DIRTYPE, ""), ("./sub/a", b"a"), ("sub/top", link, ".."), ("b", hard, "sub/a")]
    bad = [
        *((name, b"x") for name in ("../up", f"{tmp_path}/absolute", "sub/top/through", "sub/top", "b/below")),
        *(("out", link, target) for target in ("..", str(tmp_path), "sub/top/..", "../out/b")),
        *(("out", hard, target) for target in ("../mine", str(tmp_path / "mine"), "sub/top", "absent")),
        ("sub/top/deep", link, "../.."),
        ("pipe", tarfile.FIFOTYPE, ""),
    ]
    warnings = []
    (out := tmp_path / "out").mkdir()
    counts = write_folder(iter([entry(tar(*good, *bad))]), "web/data", out, warnings.append)
    assert counts == {"files": 3, "bytes": 1, "skipped": len(bad)}
    assert tree(tmp_path) == {
        "mine": b"mine",
        "out": True,
        "out/sub": True,
        "out/sub/a": b"a",
        "out/sub/top": "..",
        "out/b": b"a",
    }
    assert all(repr(name) in text for (name, *_), text in zip(bad, warnings, strict=True))
    assert ((out / "b").stat().st_mode, (out / "b").stat().st_mtime) == (0o100750, 7)


def test_an_attempt_that_broke_off_leaves_no_file_and_an_invalid_archive_is_an_error(tmp_path):
    first = tar(("gone", b"x" * 3_000_000))
    attempts = [entry(first, cut=cut) for cut in (0, 2_500_000, -1)]
    write_folder(iter([*attempts, entry(tar(("kept", b"y")))]), "web/data", tmp_path, print)
    assert tree(tmp_path) == {"kept": b"y"}
    with pytest.raises(DamagedError):
        write_folder(iter([entry(b"no tar" * 1000)]), "web/data", tmp_path, print)


def test_the_command_writes_a_volume_as_files_or_as_tar(tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, passphrase := "correct horse battery")
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.chdir(tmp_path)
    content = tar(("a", b"a"))
    with (tmp_path / "archive").open("wb") as file:
        writer = Writer(file.write, ArchiveKey.new(passphrase), {"feature_level": 24, "created_at": "today"})
        writer.add("volumes", "volume", {"app": "web", "name": "data"}, with_digest([content]))
        writer.finish({})

    def extract(words):
        return commands.extract(parser_of("backup").parse(["extract", "archive", *words.split()]))

    assert [extract(f"--volume web/data -o {output}") for output in ("out", "out.tar")] == [0, 0]
    for words, message in (("--volume web", "it has 'web/data'"), ("--volume web/data --deleted", "cannot be used")):
        with pytest.raises(FreecloudError, match=message):
            extract(f"{words} -o new")
    (tmp_path / "archive").unlink()
    assert tree(tmp_path) == {"out": True, "out/a": b"a", "out.tar": content}

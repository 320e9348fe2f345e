"""Taking a part of an archive: `backup extract`, and the entries of a drill."""

from __future__ import annotations

import hashlib
import io
import json
import signal
from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.backup import commands
from cli.backup.extract_files import Wanted, write_file, write_folder
from cli.backup.passphrase import VARIABLE
from cli.main import parser_of
from daemon.backup.archiving import drill, target
from daemon.backup.archiving.archive import Entry, Reader
from daemon.backup.archiving.sections import Context
from mesh.errors import ConflictError, DamagedError, FreecloudError, MissingError
from tests.tools import backup_homes, homes
from tests.tools.archives import ARCHIVES, PASSPHRASE

FIXTURES = sorted(ARCHIVES.glob("*.fcbackup"))


@pytest.fixture
def extract(monkeypatch, tmp_path):
    monkeypatch.setenv(VARIABLE, PASSPHRASE)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.chdir(tmp_path)
    return lambda *words, archive=FIXTURES[0]: commands.extract(
        parser_of("backup").parse(["extract", str(archive), *words])
    )


def tree(folder: Path) -> dict[str, bytes | None]:
    return {str(each.relative_to(folder)): each.read_bytes() if each.is_file() else None for each in folder.rglob("*")}


def version(key, content=b"x", *, cut=None, **headers):
    body = (content + hashlib.md5(content, usedforsecurity=False).digest())[:cut]
    headers = {f"x-amz-meta-{name}": value for name, value in headers.items()}
    header = {"bucket": "b", "key": key, "size_bytes": len(content), "modified_ms": 5000, "headers": headers}
    return Entry("files", "object", header, io.BytesIO(body))


def marker(key):
    return Entry("files", "delete-marker", {"bucket": "b", "key": key}, io.BytesIO())


def bucket(*entries):
    return iter([Entry("files", "bucket", {"name": "b"}, io.BytesIO()), *entries])


def test_parts_of_a_released_archive_are_extracted_without_a_node(extract, tmp_path, capsys):
    assert extract("--bucket", "files", "-o", ".") == 0
    assert tree(tmp_path).items() > homes.FILES.items()
    assert extract("--bucket", backup_homes.BUCKET, "--file", backup_homes.KEY, "--deleted", "-o", "-") == 0
    assert capsys.readouterr().out == backup_homes.VERSIONS[-1]
    assert extract("--table", "users", "-o", "users.sql", "--json") == 0
    assert json.loads(capsys.readouterr().out)["counts"] == {"tables": 1, "rows": 3}
    assert (tmp_path / "users.sql").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("-o new", "nothing to extract"),
        ("--table= -o new", "--table is empty"),
        ("--table a --bucket b -o new", "--table cannot be used with --bucket"),
        ("--folder a -o -", "needs a path"),
        ("--file letter.txt -o mine", "already exists"),
        ("--bucket files -o .", "already exists"),
        ("--folder letter -o new", "no folder 'letter/' in the bucket files.*'letter.txt'"),
    ],
)
def test_a_wrong_request_writes_nothing(extract, tmp_path, words, message):
    (tmp_path / "mine").write_bytes(b"mine")
    with pytest.raises(FreecloudError, match=message):
        extract(*words.split())
    assert tree(tmp_path) == {"mine": b"mine"}


def test_only_the_part_before_the_damage_can_be_extracted(extract, tmp_path):
    (tmp_path / "cut").write_bytes(FIXTURES[0].read_bytes()[:-100])
    with pytest.raises(DamagedError):
        extract("--bucket", "photos-15", "-o", "photos", archive="cut")
    assert extract("--table", "kept", "-o", "kept.sql", archive="cut") == 0
    assert set(tree(tmp_path)) == {"cut", "kept.sql"}


def test_a_folder_gets_the_current_versions_and_no_key_leaves_it(tmp_path):
    odd = ["f/../up", f"f/{tmp_path}/absolute", "f/./a", "f/a/below", "f/" + "x" * 300]
    entries = bucket(
        version("f/", b""),
        *(version("f/a", b"replaced", cut=3), version("f/a", b"new", mode="104750", mtime="7"), marker("f/a")),
        *(version("f/a", b"old"), marker("f/gone"), version("f/gone"), version("f/cut", cut=1)),
        *(version("f/empty/", b""), version("f/sub/b", b""), version("further"), *map(version, odd)),
    )
    warnings = []
    (out := tmp_path / "out").mkdir()
    assert write_folder(entries, Wanted("b", "f/", False), out, warnings.append) == {
        "files": 2,
        "bytes": 3,
        "skipped": 5,
    }
    assert tree(tmp_path) == {"out": None, "out/a": b"new", "out/empty": None, "out/sub": None, "out/sub/b": b""}
    assert all(repr(key) in text for key, text in zip(odd, warnings, strict=True))
    assert ((out / "a").stat().st_mode, (out / "a").stat().st_mtime) == (0o100750, 7)


def test_a_file_is_its_first_whole_version(tmp_path):
    with (tmp_path / "a").open("wb") as file:
        write_file(bucket(version("a", b"replaced", cut=8), version("a", b"new")), Wanted("b", "a", False), file)
        with pytest.raises(MissingError, match="--deleted"):
            write_file(bucket(marker("a"), version("a")), Wanted("b", "a", False), file)
        with pytest.raises(MissingError, match=r"no bucket 'c'.*it has 'b'"):
            write_file(bucket(), Wanted("c", "a", False), file)
    assert tree(tmp_path) == {"a": b"new"}


@pytest.mark.parametrize("fixture", [next(ARCHIVES.glob("level-29-*")), FIXTURES[-1]], ids=["certificates", "newest"])
def test_a_drill_keeps_only_kinds_that_do_nothing_by_themselves(fixture):
    warnings = []
    with fixture.open("rb") as source:
        entries = drill.isolated(
            Reader(source, lambda: PASSPHRASE).entries(), Context(None, Path(), str, warnings.append)
        )
        kept = [each for each in entries if each.section in ("settings", "apps")]
    inert = {
        "vault",
        "token",
        "secret",
        "bucket_settings",
        "package_lock",
        "bundle",
        "image",
        "image-blob",
        "old_nodes",
    }
    assert {each.kind for each in kept} - {"left_behind", "audit_segment"} == inert
    secrets = {each.header["name"].partition(":")[0] for each in kept if each.kind == "secret"}
    assert {"SHARED", "env"} <= secrets and secrets.isdisjoint({"acme", "tls", "dns", "telemetry"})
    assert [json.loads(each.header["settings"])["cdn"] for each in kept if each.kind == "bucket_settings"] == [None]
    assert "--no-apps left out the remotes: far" in warnings


def test_an_interrupted_drill_is_not_finished_with_apps():
    client = SimpleNamespace(get=lambda path: {"archive_id": "a" + target.NO_APPS})
    assert target.is_resuming(client, "a" + target.NO_APPS)
    with pytest.raises(ConflictError, match="the id a, begun with --no-apps"):
        target.is_resuming(client, "a")

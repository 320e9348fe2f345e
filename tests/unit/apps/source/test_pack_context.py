"""The upload for container apps, and the build context that a node makes of it."""

from __future__ import annotations

import io
import json
import os
import tempfile
from pathlib import Path

import pytest

from cli import output
from daemon.apps.images.building_context import ATTRIBUTES, prepare_context
from daemon.apps.source import context_files
from daemon.apps.source.pack_context import pack_for_containers
from mesh.errors import UsageError
from scheduler.bundles.archive import extract

COPY_ALL = "FROM scratch\nCOPY . /app\n"


def write(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)
        (folder / name).chmod(0o644)
    return folder


def listed(folder):
    return sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_symlink() or path.is_file())


def uploaded(source, *manifests, without=None):
    into = Path(tempfile.mkdtemp(dir=source.parent), "unpacked")
    with tempfile.TemporaryFile() as archive:
        pack_for_containers(source, archive, manifests or [{"dockerfile": True}], without=without, warn=output.warn)
        archive.seek(0)
        extract(archive, into)
    return into


def test_build_output_that_git_ignores_is_sent_and_dockerignore_applies(tmp_path):
    files = {"Dockerfile": COPY_ALL, ".gitignore": "dist/\n", "dist/a.js": "", "node_modules/b.js": "", "c.log": ""}
    files |= {
        "logs/x": "",
        "logs/keep": "",
        ".dockerignore": b"\xef\xbb\xbf*.log\r\nlogs\r\n!logs/keep\r\nDockerfile\r\n.*",
    }
    unpacked = uploaded(write(tmp_path / "app", files))
    assert listed(unpacked) == [".dockerignore", "Dockerfile", "dist/a.js", "logs/keep", "node_modules/b.js"]
    assert listed(prepare_context(unpacked, "Dockerfile", ".")) == ["dist/a.js", "logs/keep", "node_modules/b.js"]


def test_only_the_paths_that_the_target_reads_are_sent(tmp_path):
    dockerfile = """FROM a AS one
COPY ["package*.json", "./"]
ADD https://example.com/x src/${NAME}.c /
RUN --mount=type=bind,source=go.sum,target=/go.sum true
FROM a AS two
COPY tests /tests
"""
    names = ["package.json", "package-lock.json", "src/a.c", "go.sum", "tests/t", "data/big", "data/package.json"]
    source = write(tmp_path / "app", {"Dockerfile": dockerfile, **dict.fromkeys(names, "")})
    assert listed(uploaded(source, {"dockerfile": {"target": "one"}})) == sorted(["Dockerfile", *names[:4]])


def test_links_modes_and_empty_folders_reach_the_context(tmp_path):
    source = write(tmp_path / "app", {"web/Dockerfile": COPY_ALL, "web/key": "k", "web/run": "r"})
    (source / "web/key").chmod(0o600)
    (source / "web/run").chmod(0o775)
    (source / "web/empty").mkdir()
    (source / "web/empty").chmod(0o777)
    (source / "web/passwd").symlink_to("/etc/passwd")
    os.mkfifo(source / "web/pipe")
    top = prepare_context(uploaded(source, {"dockerfile": {"context": "web"}}), "web/Dockerfile", "web")
    assert listed(top) == ["Dockerfile", "key", "passwd", "run"]
    assert [(top / name).stat().st_mode & 0o777 for name in ("key", "run", "empty")] == [0o600, 0o775, 0o777]
    assert (top / "passwd").readlink() == Path("/etc/passwd")


def test_a_link_that_copy_names_brings_its_target(tmp_path):
    source = write(tmp_path / "app", {"Dockerfile": "FROM a\nCOPY now/a /\n", "v2/a": "", "v1/a": ""})
    (source / "now").symlink_to("latest")
    (source / "latest").symlink_to("v2")
    assert listed(prepare_context(uploaded(source), "Dockerfile", ".")) == ["Dockerfile", "latest", "now", "v2/a"]


def test_manifests_that_share_a_folder_keep_their_own_ignore_files(tmp_path):
    files = {"a.Dockerfile": COPY_ALL, "a.Dockerfile.dockerignore": "*\n!a", "Dockerfile": COPY_ALL, "a": "", "b": ""}
    source = write(tmp_path / "app", files | {".dockerignore": "*\n!b", "c": "", "d": ""})
    manifests = {"dockerfile": "a.Dockerfile"}, {"dockerfile": True, "files": {"c": "/c"}}
    assert "c" in listed(uploaded(source, *manifests))
    assert listed(prepare_context(uploaded(source, *manifests), "a.Dockerfile", ".")) == ["a"]
    assert listed(prepare_context(uploaded(source, *manifests), "Dockerfile", ".")) == ["b"]


def test_an_image_gets_only_its_files(tmp_path):
    source = write(tmp_path / "app", {".gitignore": "conf\n", "conf/a": "a", "other": "o", "unused": ""})
    (source / "conf/link").symlink_to("../other")
    unpacked = uploaded(source, {"image": "x", "files": {"./conf/": "/etc/x"}})
    assert listed(unpacked) == ["conf/a", "conf/link"]
    assert (unpacked / "conf/link").read_text() == "o"
    archive = io.BytesIO()
    assert (pack_for_containers(source, archive, [{"image": "x"}], warn=output.warn), archive.getvalue()) == (0, b"")


def test_ignored_env_files_and_git_stay_unless_they_are_named(tmp_path, capsys):
    files = {"Dockerfile": COPY_ALL, ".gitignore": ".env\n", ".env": "A=1", "prod.env": "B=2", "sub/.git/HEAD": ""}
    source = write(tmp_path / "app", files | {"data/table": ""})
    without = {source / "prod.env": "it is secret", source / "data": ""}
    assert listed(uploaded(source, without=without)) == [".gitignore", "Dockerfile"]
    warnings = " ".join(capsys.readouterr().err.split())
    assert all(text in warnings for text in ("!.env to", "!sub/.git to", "prod.env is left out"))
    write(source, {"Dockerfile": COPY_ALL + "COPY .env /\n", ".dockerignore": "!sub/.git"})
    assert {".env", "sub/.git/HEAD"} <= set(listed(uploaded(source)))
    assert ".env is included" in " ".join(capsys.readouterr().err.split())


def test_a_mounted_folder_follows_the_nearest_dockerignore_unless_that_covers_all_of_it(tmp_path, capsys):
    names = ["a.py", "dist/a.js", "dist/a.log", "conf/a", "web/a.log", "web/node_modules/x", "lib/keep", "lib/x"]
    ignores = {".dockerignore": ".venv\ndist\nconf/*\n**/*.log\nlib\n!lib/keep", "web/.dockerignore": "node_modules"}
    source = write(tmp_path / "app", dict.fromkeys([*names, ".venv/bin/x"], "") | ignores)
    (source / ".venv/bin/python").symlink_to(write(tmp_path, {"python": ""}) / "python")
    whole = listed(uploaded(source, {"files": {".": "/app"}}))
    assert whole == [".dockerignore", "a.py", "lib/keep", "web/.dockerignore", "web/node_modules/x"]
    assert ".dockerignore leaves .venv, conf/a, dist," in " ".join(capsys.readouterr().err.split())
    parts = listed(uploaded(source, {"files": dict.fromkeys(["dist", "conf", "web", "lib/x"], "/x")}))
    assert parts == ["conf/a", "dist/a.js", "lib/x", "web/.dockerignore", "web/a.log"]
    write(source, {".dockerignore": ""})
    for name, hint in ((".", "a copy, or add it to .dockerignore"), (".venv/bin/python", "a copy")):
        with pytest.raises(UsageError) as caught:
            uploaded(source, {"files": {name: "/app"}})
        assert caught.value.hint.endswith(hint)


@pytest.mark.parametrize(
    ("manifest", "message"),
    [
        ({"dockerfile": "missing"}, "does not exist"),
        ({"dockerfile": "../Dockerfile"}, "inside the source"),
        ({"dockerfile": {"path": "Dockerfile", "context": "Dockerfile"}}, "not a folder"),
        ({"dockerfile": {"target": "prod"}}, "no stage 'prod'"),
        ({"files": {"outside": "/x"}}, "symbolic link to"),
        ({"files": {"loop": "/x"}}, "its own folder"),
        ({"files": {"many": "/x"}}, "more than 5 files"),
    ],
)
def test_mistakes_are_named(tmp_path, monkeypatch, manifest, message):
    monkeypatch.setattr(context_files, "ENTRIES_MAX", 5)
    source = write(tmp_path / "app", {"Dockerfile": COPY_ALL, "loop/a": "", **{f"many/{n}": "" for n in range(6)}})
    (source / "outside").symlink_to(write(tmp_path, {"private": ""}) / "private")
    (source / "loop/self").symlink_to(".")
    with pytest.raises(UsageError, match=message):
        uploaded(source, manifest)


def test_forged_attributes_change_nothing_outside_the_context(tmp_path):
    outside = write(tmp_path / "outside", {"file": "kept"})
    links = {"out": str(outside), "out/new": "x", "dir": str(outside), "dir/file": "x", "f": str(outside / "file")}
    modes = {"out/file": 0, "dir/file": 0, "f": 0, "../outside/file": 0, "suid": 0o4755}
    files = {ATTRIBUTES: json.dumps({"links": links, "modes": modes}), "dir/file": "", "f": "", "suid": ""}
    top = prepare_context(write(tmp_path / "app", files), "Dockerfile", ".")
    assert (listed(outside), (outside / "file").stat().st_mode & 0o777) == (["file"], 0o644)
    assert (top / "suid").stat().st_mode & 0o7777 == 0o755
    write(tmp_path / "bad", {ATTRIBUTES: json.dumps({"links": {"../x": "y"}, "modes": {}})})
    with pytest.raises(UsageError, match="not valid"):
        prepare_context(tmp_path / "bad", "Dockerfile", ".")

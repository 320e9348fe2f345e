"""The container flags of `freecloud deploy`: what they refuse, which files they mean, and what they send."""

from __future__ import annotations

import argparse
import gzip
import io
import tarfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import zstandard

from cli.commands import deploy
from cli.project.deploy_flags import compose_files, take_folder
from cli.project.image_archive import Archive, first_tag
from cli.project.local_build import mesh_architectures
from cli.volumes.packing import is_tar
from daemon.apps.source.container_manifest import apply_flags, container_keys, dockerfile_of
from daemon.apps.source.options import dockerfile_in
from daemon.apps.source.uploads import upload_source
from mesh.errors import UnavailableError, UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import draft_deploy
from scheduler.manifest.manifest_reader import parse
from tests.unit.apps.source.test_pack import write

IMAGE = "name: shop\nimage: acme/shop:1\n"


@pytest.fixture(autouse=True)
def _project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, {"app/Dockerfile": "", "app/ops/prod": "", "app/compose.yaml": "", "Dockerfile": ""})
    monkeypatch.chdir(tmp_path)


def parsed(line: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    deploy.configure(parser, "deploy")
    return parser.parse_args(line.split())


def sent(line: str, text: str, stored: dict[str, str | None] | None = None, *, is_file: bool = False) -> dict[str, str]:
    keys, path = container_keys(text, stored or {}, is_detected=not is_file), Path("app.yaml") if is_file else None
    options = deploy.deploy_options(parsed(line))
    return apply_flags(options, text, keys, stored or {}, path=path, source=Path("app"), has_archives=False)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--image a --dockerfile", "--image cannot be used with --dockerfile"),
        ("--image a --image-archive a.tar", "--image cannot be used with --image-archive"),
        ("--dockerfile --compose", "--dockerfile cannot be used with --compose"),
        ("--image a --build local", "--build cannot be used with --image"),
        ("--compose --port 80", "--port cannot be used with --compose"),
        ("--dockerfile --provider vercel", "--provider cannot be used with --dockerfile"),
        ("--image=", "--image is empty"),
        ("--dockerfile=", "--dockerfile is empty"),
        ("app --image a", "app has no app.yaml for the image"),
        ("app --dockerfile app/ops", "--dockerfile takes a file, but app/ops is a folder"),
        ("--dockerfile missing", "cannot deploy the Dockerfile missing"),
        ("app/ops --dockerfile Dockerfile", "the Dockerfile Dockerfile is outside the folder app/ops"),
        ("--compose missing.yaml", "cannot deploy the compose file missing.yaml"),
        ("--compose --compose app/compose.yaml", "both with and without a file"),
        ("--image-archive missing.tar", "cannot read missing.tar"),
        ("--image-archive Dockerfile", "Dockerfile is not an image archive"),
        ("--image A", "invalid image name 'A'"),
    ],
)
def test_wrong_use_is_refused_without_a_node(line: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        deploy.run(parsed(f"--home absent {line}"))


def test_an_optional_value_that_is_a_folder_is_the_apps_folder() -> None:
    for flag, value in (("dockerfile", True), ("compose", [True])):
        take_folder(options := parsed(f"--{flag} app"))
        assert (options.folder, getattr(options, flag)) == ("app", value)
    app = Path("app")
    assert dockerfile_in(app, "ops/prod") == dockerfile_in(app, "app/ops/prod") == "ops/prod"
    assert compose_files(app, ["compose.yaml", "app/compose.yaml"]) == [app / "compose.yaml"] * 2


@pytest.mark.parametrize("value", ["true", "ops/prod", "{}", "{context: app}", "{path: a, target: b, args: {N: 1.10}}"])
def test_the_command_reads_dockerfile_as_the_node_does(value: str) -> None:
    text = f"name: shop\ndockerfile: {value}\n"
    container, keys = parse(text).container, container_keys(text, {}, is_detected=False)
    assert container is not None
    assert (theirs := container.dockerfile) is not None
    assert dockerfile_of(keys or {}) == (theirs.path, theirs.context, theirs.target, dict(theirs.args), theirs.text)


def test_stored_settings_decide_what_is_built_unless_a_manifest_names_the_key() -> None:
    text, stored = "name: shop\ndockerfile: true\n", {"dockerfile": "{target: prod}"}
    assert container_keys(text, stored, is_detected=True) == {"dockerfile": {"target": "prod"}}
    assert container_keys(text, stored, is_detected=False) == {"dockerfile": True}
    assert container_keys("name: images\ncommand: resize image\n", {}, is_detected=False) is None


def test_the_port_and_an_image_that_replaces_a_stored_one_become_stored_settings() -> None:
    fields = sent("--image acme/shop:1 --port 81", f"{IMAGE}# detected in project abc\n", {"image": "acme/shop:0"})
    draft = draft_deploy(AppYaml(fields["manifest"]), None, AppYaml(fields["unedited_manifest"]))
    assert dict(draft.manifest.stored) == {"image": "acme/shop:1", "port": "81"}
    assert sent("--image acme/shop:1", IMAGE) == {"manifest": IMAGE}
    assert sent("--image acme/shop:2", IMAGE, is_file=True) == {"manifest": 'name: shop\nimage: "acme/shop:2"\n'}


@pytest.mark.parametrize(
    ("line", "text", "message"),
    [
        ("--port 80", IMAGE, "--port cannot be used with app.yaml"),
        ("--build local", IMAGE, "--build needs a Dockerfile"),
        ("--dockerfile", "name: a\ncommand: b\n", "--dockerfile contradicts app.yaml"),
        ("--dockerfile ops/prod", "name: a\ndockerfile: true\n", "--dockerfile contradicts app.yaml"),
        ("--image b", "name: a\ndockerfile: true\n", "--image cannot be used with app.yaml"),
    ],
)
def test_a_flag_must_agree_with_the_manifest(line: str, text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        sent(line, text, is_file=True)


def test_an_image_without_files_uploads_nothing() -> None:
    assert upload_source(cast(Any, None), Path("missing"), Path(), [], {"image": "redis"}, print) is None


def test_the_tag_is_read_from_both_archive_formats() -> None:
    def archive(name: str, text: str) -> Archive:
        with tarfile.open(fileobj=(content := io.BytesIO()), mode="w") as tar:
            member = tarfile.TarInfo(name)
            member.size = len(text)
            tar.addfile(member, io.BytesIO(text.encode()))
        return Archive("a.tar", io.BytesIO(gzip.compress(content.getvalue())))

    assert first_tag(archive("./manifest.json", '[{"RepoTags": ["a/b:1"]}]')) == "a/b:1"
    assert first_tag(archive("manifest.json", '[{"RepoTags": null}]')) == ""
    index = '{"manifests": [{"annotations": {"org.opencontainers.image.ref.name": "%s"}}]}'
    assert [first_tag(archive("index.json", index % name)) for name in ("a/b:1", "latest")] == ["a/b:1", ""]
    for name, text, why in (("manifest.json", "[]", "empty or invalid"), ("bin/sh", "", "docker export")):
        with pytest.raises(UsageError, match=why):
            first_tag(archive(name, text))


def test_a_huge_extended_header_is_refused_before_it_is_read() -> None:
    header = tarfile.TarInfo("pax")
    header.type, header.size = tarfile.XHDTYPE, 1 << 30
    with pytest.raises(UsageError, match="not a tar file") as refusal:
        first_tag(Archive("a.tar", io.BytesIO(header.tobuf(tarfile.USTAR_FORMAT) + bytes(4096))))
    assert "header is too large" in str(refusal.value.__cause__)


def test_an_archive_compressed_with_zstd_is_refused_on_every_python(tmp_path: Path) -> None:
    content = zstandard.compress(tarfile.TarInfo("manifest.json").tobuf() + bytes(1024))
    with pytest.raises(UsageError, match="not a tar file"):
        first_tag(Archive("a.tar", io.BytesIO(content)))
    (tmp_path / "a.tar").write_bytes(content)
    assert not is_tar(tmp_path / "a.tar")


def test_a_local_build_is_for_the_nodes_that_can_run_it() -> None:
    able = {"trusted": True, "state": "up", "architecture": "amd64", "why_no_containers": ""}
    nodes = [able, able | {"architecture": "arm64", "why_no_containers": "it lacks runc"}, able | {"trusted": False}]
    client = cast(Any, SimpleNamespace(get=lambda path: {"nodes": nodes}))
    assert mesh_architectures(client, {}) == ["amd64"]
    assert mesh_architectures(client, {"platform": "linux/aarch64"}) == ["arm64"]
    del nodes[0]
    with pytest.raises(UnavailableError):
        mesh_architectures(client, {})

"""`deploy --build local`: builds an app's image with the user's docker or podman, and uploads it."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from cli import output
from cli.project.image_archive import Archive, upload_archive
from daemon.apps.detection.config_files import string
from daemon.apps.images.building_context import prepare_context
from daemon.apps.source.container_manifest import dockerfile_of
from daemon.apps.source.pack_context import pack_for_containers
from daemon.client import Client
from mesh.errors import FailedError, UnavailableError, UsageError

if TYPE_CHECKING:
    from daemon.documents.nodes import Node

PROGRAMS = ("docker", "podman")


class Build(NamedTuple):
    """The arguments of one app's build."""

    app: str
    dockerfile: Path
    context: Path
    target: str
    args: Mapping[str, str]


def find_builder() -> str:
    """Return the path of docker, or else of podman."""
    if (program := next(filter(None, map(shutil.which, PROGRAMS)), None)) is None:
        why, hint = "neither docker nor podman is on PATH", "install one, or omit --build to let a node build the image"
        raise UsageError("cannot build the image on this machine", why=why, hint=hint)
    return program


def build_locally(
    client: Client, app: str, source: Path, manifest: Mapping[str, Any], without: Mapping[Path, str]
) -> list[str]:
    """Build a valid manifest's Dockerfile for the mesh's architectures. Upload the images, and return the digests.

    Args:
        without: The files with secrets, and the data folders, that must not reach the image, with the reasons.
    """
    program, dockerfile = find_builder(), dockerfile_of(manifest)
    if not dockerfile.text and not (source / dockerfile.path).is_file():
        hint = "`dockerfile:` is relative to the source folder"
        raise UsageError(f"{source / dockerfile.path} does not exist", hint=hint)
    architectures = mesh_architectures(client, manifest)
    with tempfile.TemporaryDirectory(prefix="freecloud-context-") as folder:
        file, context = copy_context(source, manifest, without, Path(folder))
        build = Build(app, file, context, dockerfile.target, dict(dockerfile.args))
        tags = [_build(program, build, architecture) for architecture in architectures]  # all, before any upload
    digests = []
    for architecture, tag in zip(architectures, tags, strict=True):
        with tempfile.TemporaryDirectory(prefix="freecloud-image-") as folder:
            path = Path(folder, "image.tar")
            _run([program, "save", "--output", str(path), tag], f"cannot save the image {tag}")
            with path.open("rb") as content:
                digests += upload_archive(client, Archive(f"the {architecture} image", content))
    return digests


def copy_context(
    source: Path, manifest: Mapping[str, Any], without: Mapping[Path, str], into: Path
) -> tuple[Path, Path]:
    """Copy what a node would build from, so that the same files are withheld. Return the Dockerfile and the context."""
    dockerfile, top = dockerfile_of(manifest), into / "source"
    with tempfile.TemporaryFile() as content:
        pack_for_containers(
            source, content, [{"dockerfile": manifest["dockerfile"]}], warn=output.warn, without=without
        )
        content.seek(0)
        with tarfile.open(fileobj=content) as archive:
            for member in archive:  # only files and folders; links travel in a file of their own
                path, file = top / member.name, archive.extractfile(member)
                (path if file is None else path.parent).mkdir(parents=True, exist_ok=True)
                if file is not None:
                    with path.open("wb") as copy:
                        shutil.copyfileobj(file, copy)
                    path.chmod(member.mode)
    outside = into / "Dockerfile"  # the context may ignore it
    outside.write_bytes(dockerfile.text.encode() or (top / dockerfile.path).read_bytes())
    (top / dockerfile.context).mkdir(parents=True, exist_ok=True)  # an inline Dockerfile may copy nothing
    return outside, prepare_context(top, dockerfile.path, dockerfile.context)


def mesh_architectures(client: Client, manifest: Mapping[str, Any]) -> list[str]:
    """List the architecture of `platform`, or else those of the nodes that can run containers."""
    if platform := string(manifest.get("platform")):
        return ["amd64" if "amd64" in platform or "x86_64" in platform else "arm64"]  # a valid manifest has no other
    nodes: list[Node] = client.get("/v1/nodes")["nodes"]
    able = [node for node in nodes if node["trusted"] and node["state"] != "removed" and not node["why_no_containers"]]
    if found := sorted({architecture for node in able if (architecture := node["architecture"])}):
        return found
    raise UnavailableError("no node can run containers", hint="run `freecloud doctor` on a trusted node")


def build_command(program: str, build: Build, architecture: str, tag: str) -> list[str]:
    command = [program, "build", f"--platform=linux/{architecture}", f"--tag={tag}"]
    if Path(program).stem == "podman":
        command.append("--format=docker")  # the default format drops HEALTHCHECK
    command += [f"--target={build.target}"] if build.target else []
    command += [f"--build-arg={name}={value}" for name, value in build.args.items()]
    return [*command, f"--file={build.dockerfile.absolute()}", str(build.context.absolute())]


def _build(program: str, build: Build, architecture: str) -> str:
    """Build one image, and return its tag."""
    tag = f"localhost/freecloud/{build.app}:{architecture}"
    output.note(f"building {build.app} for {architecture} with {Path(program).stem}")
    hint = "see its output above; to build for another architecture than this machine's, it needs emulation"
    _run(build_command(program, build, architecture, tag), f"cannot build {build.app} for {architecture}", hint)
    return tag


def _run(command: list[str], failure: str, hint: str = "") -> None:
    """Run the user's program. All its output goes to stderr, so that stdout has only the result."""
    sys.stderr.flush()
    try:
        status = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=2, check=False).returncode
    except OSError as error:
        raise FailedError(failure, why=f"cannot start {command[0]}: {error.strerror}") from error
    if status:
        raise FailedError(failure, why=f"`{Path(command[0]).stem} {command[1]}` exited with status {status}", hint=hint)

"""Reads from a Dockerfile where a project's files are in its image, and with which variables the app starts."""

from __future__ import annotations

import posixpath
import re
from dataclasses import field
from pathlib import PurePosixPath

from daemon.apps.detection.project import Project, inner_folder
from daemon.apps.images.building_stages import plan_build
from daemon.apps.images.building_syntax import Instruction, Script, expand, parse_script, words_of
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import Manifest

_PREPARES_FOLDER = re.compile(r"\s*(mkdir|chown|chmod|chgrp|useradd|adduser|install -d|touch|rm)\b")


@dataclass(slots=True)
class ImageLayout:
    """The last stage of a Dockerfile. Its base image is unknown."""

    source_folder: str  # the folder of the project that becomes the working directory
    workdir: str = ""  # "" if the base image decides
    command: str = ""  # the text of CMD and ENTRYPOINT
    variables: dict[str, str] = field(default_factory=dict)
    volumes: list[str] = field(default_factory=list)
    filled: list[str] = field(default_factory=list)  # paths in the image at which steps may create files

    def in_image(self, path: str) -> str:
        """Convert a path in the project. Return "" if the working directory is unknown."""
        if path.startswith("/"):
            return path
        if not self.workdir or path.startswith("../"):
            return ""
        return self.absolute(posixpath.relpath(f"/{path}", f"/{self.source_folder}"))

    def in_source(self, path: str) -> str:
        """Convert a path in the image. Return "" if it is outside the working directory."""
        if not self.workdir or not PurePosixPath(path).is_relative_to(self.workdir):
            return ""
        return posixpath.normpath(posixpath.join(self.source_folder, posixpath.relpath(path, self.workdir)))

    def absolute(self, path: str) -> str:
        return posixpath.normpath(posixpath.join(self.workdir or "/", path))


def image_layout(project: Project, manifest: Manifest) -> ImageLayout | None:
    """Read the app's Dockerfile. Return None if the source lacks it, as when the image was built elsewhere.

    Raises:
        UsageError: The Dockerfile is not valid.
    """
    container = manifest.container
    assert container is not None and container.dockerfile is not None
    build = container.dockerfile
    if not (text := build.text or project.text(build.path)):
        return None
    script = parse_script(build.path, text.encode())
    stages = plan_build(script, build.target, dict(build.args), "amd64").steps
    layout, copies = ImageLayout(build.context), list[tuple[str, str]]()
    for step in _inherited_steps(stages):
        _apply(layout, script, step, copies)
    layout.workdir = container.workdir or layout.workdir
    for source, target in copies:
        folder = inner_folder(build.context, source)
        is_folder = folder == "." or any(path.startswith(f"{folder}/") for path in project.all_paths)
        if folder and is_folder and PurePosixPath(layout.workdir).is_relative_to(target):
            layout.source_folder = posixpath.normpath(f"{folder}/{posixpath.relpath(layout.workdir, target)}")
    return layout


def _inherited_steps(stages: list[list[Instruction]]) -> list[Instruction]:
    """List the steps of the last stage, after those of the stages from which it starts."""
    steps = stages[-1]
    for stage in reversed(stages[:-1]):
        base, name = steps[0].rest.split()[0], stage[0].rest.split()[2:]
        if [base.lower()] == [word.lower() for word in name]:
            steps = [*stage, *steps]
    return steps


def _apply(layout: ImageLayout, script: Script, step: Instruction, copies: list[tuple[str, str]]) -> None:
    def value(word: str) -> str:
        try:
            return expand(word, layout.variables)
        except ValueError as error:
            raise script.mistake(step.line, str(error)) from error

    words = words_of(step.rest)
    if step.keyword == "ENV" and words and "=" not in words[0]:
        layout.variables[words[0]] = value(" ".join(words[1:]))
    elif step.keyword in ("ENV", "ARG"):
        pairs = [word.split("=", 1) for word in words if "=" in word]
        layout.variables |= {name: value(text) for name, text in pairs}
    elif step.keyword == "WORKDIR":
        layout.workdir = layout.absolute(value(step.rest))
    elif step.keyword == "VOLUME":
        layout.volumes += [posixpath.normpath("/" + value(word).lstrip("/")) for word in step.arguments()]
    elif step.keyword in ("CMD", "ENTRYPOINT"):
        layout.command += " ".join(step.arguments()) + "\n"
    elif step.keyword in ("COPY", "ADD") and len(step.arguments()) > 1:
        *sources, target = map(value, step.arguments())
        layout.filled.append(layout.absolute(target))
        if step.flag("from") is None:
            copies += [(source, layout.absolute(target)) for source in sources]
    elif step.keyword == "RUN":
        for command in re.split(r"&&|;", step.rest):
            if not _PREPARES_FOLDER.match(command):
                layout.filled += [layout.absolute(word) for word in re.findall(r"[\w./-]+", command) if "/" in word]

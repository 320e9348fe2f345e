# Generated from daemon/apps/images/building_stages.py by `make docs`. Do not edit.
"""Works out what a build needs from a Dockerfile: its stages, other images, and paths of the context.

It also writes the Dockerfile that buildah gets. That has only the stages that the target needs, and names other images
by local names, so that buildah never contacts a registry.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from freecloud._shared.images_building_syntax import INVALID, Instruction, Script, expand, words_of
from freecloud.errors import UsageError

BASES_MAX = 32
SCRATCH = "scratch"
LOCAL = "localhost/base-"

CLASSIC_FLAGS = frozenset({"--from", "--chown", "--chmod", "--interval", "--timeout", "--start-period", "--retries"})
"""The flags of steps that every supported buildah handles correctly."""


@dataclass(slots=True)
class _Stage:
    name: str
    start: Instruction
    steps: list[Instruction] = field(default_factory=list)


@dataclass(slots=True)
class Recipe:
    """The build of one target for one architecture."""

    text: str = ""  # the Dockerfile for buildah
    steps: list[list[Instruction]] = field(default_factory=list)  # those of each stage in `text`, as written
    bases: dict[str, str] = field(default_factory=dict)  # references as written, by local name
    sources: list[str] = field(default_factory=list)  # patterns for the paths of the context that the steps read
    arguments: dict[str, str] = field(default_factory=dict)  # the given and automatic ones that the file declares
    unused: list[str] = field(default_factory=list)  # given arguments that it does not declare
    frontend: str = ""  # from the line `# syntax=`
    foreign: str = ""  # the first FROM that asks for another architecture, with its place
    recent: str = ""  # the first feature that needs a recent buildah


def plan_build(script: Script, target: str, arguments: Mapping[str, str], architecture: str) -> Recipe:
    """Plan the build of a stage, by default the last one.

    Raises:
        UsageError: The target is unknown, or the Dockerfile is not valid.
    """
    return _Planner(script, arguments, architecture).plan(target)


class _Planner:
    def __init__(self, script: Script, arguments: Mapping[str, str], architecture: str) -> None:
        self._script, self._given, self._architecture = script, arguments, architecture
        platform = {"PLATFORM": f"linux/{architecture}", "OS": "linux", "ARCH": architecture, "VARIANT": ""}
        self._automatic = {side + key: value for side in ("BUILD", "TARGET") for key, value in platform.items()}
        self._globals = dict(self._automatic)
        self._declared: set[str] = set()
        self._head: list[Instruction] = []
        self._stages: list[_Stage] = []
        self._numbers: dict[str, int] = {}
        self._needed: set[int] = set()
        self._recipe = Recipe(frontend=script.directives.get("syntax", ""))

    def plan(self, target: str) -> Recipe:
        self._split()
        last = self._numbers.get(target.lower()) if target else len(self._stages) - 1
        if last is None:
            named = ", ".join(stage.name for stage in self._stages if " " in stage.start.rest) or "none"
            what = f"{self._script.name} has no stage {target!r}"
            raise UsageError(what, why=f"its named stages are: {named}"[:400], code=INVALID)
        self._needed.add(last)
        recipe, stages = self._recipe, []
        for number in range(last, -1, -1):  # a stage can use only earlier ones
            if number in self._needed:
                stages.append(list(self._rewrite(number)))
                recipe.steps.insert(0, [self._stages[number].start, *self._stages[number].steps])
        lines = [f"# escape={escape}"] if (escape := self._script.directives.get("escape")) else []
        lines += [line for step in self._head for line in step.written]
        recipe.text = "\n".join([*lines, *(line for stage in reversed(stages) for line in stage), ""])
        if all(step.keyword not in ("RUN", "COPY", "ADD") for steps in recipe.steps for step in steps):
            recipe.sources.append(".")  # such a file is usually written for a base image with ONBUILD COPY
        known = {**self._automatic, **self._given}
        recipe.arguments = {name: value for name, value in known.items() if name in self._declared}
        recipe.unused = sorted(set(self._given) - self._declared)
        return recipe

    def _split(self) -> None:
        for step in self._script.instructions:
            if step.keyword == "ARG":
                self._declared.update(word.partition("=")[0] for word in words_of(step.rest))
            if step.keyword == "FROM":
                words = step.rest.split()
                if len(words) not in (1, 3) or (len(words) == 3 and words[1].upper() != "AS"):
                    raise self._script.mistake(step.line, "FROM takes an image, and optionally AS and a name")
                name = words[2].lower() if len(words) == 3 else f"stage-{len(self._stages)}"
                if self._numbers.setdefault(name, len(self._stages)) != len(self._stages):
                    raise self._script.mistake(step.line, f"an earlier stage is also named {name[:80]!r}")
                self._stages.append(_Stage(name, step))
            elif self._stages:
                self._stages[-1].steps.append(step)
            elif step.keyword == "ARG":
                self._head.append(step)
                self._recipe.recent = self._recipe.recent or _newer_feature(step)
                self._declare(step, self._globals)
            else:
                raise self._script.mistake(step.line, f"{step.keyword} cannot come before the first FROM")
        if not self._stages:
            raise UsageError(f"{self._script.name} has no FROM instruction", code=INVALID)

    def _declare(self, step: Instruction, scope: dict[str, str]) -> None:
        for word in words_of(step.rest):
            name, has_default, default = word.partition("=")
            if name in self._given:
                scope[name] = self._given[name]
            elif has_default:
                scope[name] = self._expand(step, default, scope)

    def _expand(self, step: Instruction, word: str, scope: Mapping[str, str]) -> str:
        try:
            return expand(word, scope)
        except ValueError as error:
            raise self._script.mistake(step.line, str(error)) from error

    def _rewrite(self, number: int) -> Iterator[str]:
        stage, recipe, scope = self._stages[number], self._recipe, dict(self._globals)
        platform = self._expand(stage.start, stage.start.flag("platform") or "", scope)
        architecture = platform.removeprefix("linux").removeprefix("/").partition("/")[0]
        if {"x86_64": "amd64", "aarch64": "arm64"}.get(architecture, architecture) not in ("", self._architecture):
            recipe.foreign = f"{self._script.name}:{stage.start.line}: FROM asks for the platform {platform[:40]}"
        yield f"FROM {self._origin(number, stage.start, stage.start.rest.split()[0], scope)} AS {stage.name}"
        has_volume = False
        for step in stage.steps:
            if step.keyword == "ARG" and "$" not in step.rest:  # other values may depend on the image's variables
                self._declare(step, scope)
            flags = step.flags
            if step.keyword in ("RUN", "COPY", "ADD"):
                flags = tuple(self._flag(number, step, flag, scope) for flag in flags)
            recipe.recent = recipe.recent or _newer_feature(step)
            if step.keyword == "ONBUILD":  # a later stage may run it
                recipe.sources.append(".")
                recipe.recent = recipe.recent or ("ONBUILD with flags" if " --" in f" {step.rest}" else "")
            has_volume = has_volume or step.keyword == "VOLUME"
            if step.keyword == "RUN" and has_volume:  # an older buildah discards what the step writes there
                recipe.recent = recipe.recent or "RUN after VOLUME"
            if step.keyword in ("COPY", "ADD") and step.flag("from") is None:
                recipe.sources += filter(None, map(_source_pattern, step.arguments()[:-1]))
            yield from step.written if flags == step.flags else [step._replace(flags=flags).text]
            yield from step.heredocs

    def _flag(self, number: int, step: Instruction, flag: str, scope: Mapping[str, str]) -> str:
        key, _, value = flag.partition("=")
        if key == "--from":
            return f"--from={self._origin(number, step, value, scope)}"
        if key != "--mount":
            return flag
        options = {name: text for name, _, text in (item.partition("=") for item in _unquoted(value).split(","))}
        if "from" not in options:
            if options.get("type", "bind") == "bind":
                self._recipe.sources.append(_source_pattern(options.get("source") or options.get("src") or ".") or ".")
            return flag
        return flag.replace(f"from={options['from']}", f"from={self._origin(number, step, options['from'], scope)}", 1)

    def _origin(self, number: int, step: Instruction, word: str, scope: Mapping[str, str]) -> str:
        """Return buildah's name for the stage or image that a step names."""
        name = self._expand(step, word, scope)
        if not name:
            hint = "give the build argument a default, or set it in dockerfile.args"
            raise self._script.mistake(step.line, f"the image name {word[:80]!r} is empty", hint)
        is_index = step.keyword != "FROM" and name.isdecimal() and len(name) < 9
        other = int(name) if is_index else self._numbers.get(name.lower())
        if other is not None and other < number:
            self._needed.add(other)
            return self._stages[other].name
        if other is not None and step.keyword != "FROM":
            raise self._script.mistake(step.line, f"the stage {name[:80]!r} must come before the stage that uses it")
        if name == SCRATCH:
            return name
        local = LOCAL + hashlib.sha256(name.encode(errors="replace")).hexdigest()[:16]
        self._recipe.bases[local] = name
        if len(self._recipe.bases) > BASES_MAX:
            raise self._script.mistake(step.line, f"the build uses more than {BASES_MAX} images")
        return local


def _newer_feature(step: Instruction) -> str:
    """Name what only a recent buildah handles as Docker does; "" if the step has nothing of the kind."""
    if step.heredocs:
        return "heredocs"
    if newer := [key for flag in step.flags if (key := flag.partition("=")[0]) not in CLASSIC_FLAGS]:
        return f"{step.keyword} {newer[0][:40]}"
    if step.keyword == "ARG" and len(words_of(step.rest)) > 1:
        return "ARG with several names"
    if step.keyword == "ADD" and re.search(r"git@|git://|\.git(#|\s)", step.rest):
        return "ADD from git"
    is_shell = step.keyword in ("RUN", "CMD", "ENTRYPOINT", "HEALTHCHECK")
    return "patterns in variables" if not is_shell and re.search(r"\$\{\w+[#%/]", step.rest) else ""


def _unquoted(word: str) -> str:
    return word.replace('"', "").replace("'", "")


def _source_pattern(word: str) -> str:
    """Return a pattern that covers a source of COPY or ADD whatever its variables are; "" if it is not a path."""
    if word.startswith(("<<", "http://", "https://", "git@", "git://")):
        return ""
    path, variable, _ = _unquoted(word).partition("$")
    return (path.rpartition("/")[0] if variable else path) or "."

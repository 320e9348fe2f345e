"""Installs a build on a machine beside the running version, with its dependencies."""

from __future__ import annotations

import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from tempfile import TemporaryDirectory

from cli import output
from cli.ssh import wheels
from cli.ssh.command import SPARE_BYTES, own_platform
from cli.ssh.platforms import download
from cli.upgrade.machines import Machine
from cli.upgrade.source import Source, normal_forms
from daemon.base.escaping import one_line
from mesh.errors import FailedError

MACHINES_AT_ONCE = 4


class Installer:
    """Takes the dependencies from the machine or from this command's installation. pip fetches the others."""

    def __init__(self, source: Source, scratch: Path) -> None:
        self._source, self._scratch = source, scratch
        self._dependencies = wheels.dependencies()
        self._packed: dict[str, Path] = {}
        self._packing = threading.Lock()

    def install_all(self, machines: Sequence[Machine]) -> None:
        """Install on several machines at a time, and raise the first failure when all have ended."""
        pool = ThreadPoolExecutor(MACHINES_AT_ONCE)
        try:
            installations = [pool.submit(self._prepare, machine) for machine in machines]
            wait(installations)
        finally:
            pool.shutdown(wait=False, cancel_futures=True)  # after Ctrl-C, closing the sessions ends the threads
        for each in installations:
            each.result()

    def _prepare(self, machine: Machine) -> None:
        if not machine.call("has_release", name=self._source.release)["is_there"]:
            self._install(machine)
        machine.call("check_settings", name=self._source.release)

    def _install(self, machine: Machine) -> None:
        source = self._source
        output.note(f"{machine.name}: installing {source.version} beside {machine.version}")
        self._begin(machine)
        reused = machine.call("reuse", pins=[each.pin for each in self._dependencies])["reused"]
        here, lacking = own_platform(), [each for each in self._dependencies if each.pin not in reused]
        fitting = [each for each in lacking if machine.platform.accepts(each.tags, built_on=here)]
        _send(machine, [source.wheel, *map(self._wheel_of, fitting)])
        required = [*source.requirements, *(source.arrow if machine.has_arrow else ())]
        is_same = normal_forms(required) <= normal_forms(wheels.requirements())
        if not is_same or len(fitting) < len(lacking):
            output.note(f"{machine.name}: getting the other dependencies with pip")
            pins = [each.pin for each in self._dependencies] if is_same else []
            if problem := machine.call("complete_with_pip", requirements=required, pins=pins)["problem"]:
                output.note(f"{machine.name}: {one_line(problem)}; downloading here instead")
                self._download(machine, [*required, *pins], str(problem))
        machine.call("keep_release", name=source.release, packages=source.packages)

    def _download(self, machine: Machine, requirements: Sequence[str], problem_there: str) -> None:
        with TemporaryDirectory(dir=self._scratch) as folder:
            try:
                downloaded = download(requirements, machine.platform, Path(folder), resolve=True)
            except FailedError as error:
                raise FailedError(
                    f"cannot get the dependencies for {machine.name} ({machine.platform})",
                    why=one_line(f"there: {problem_there}; here: {error.what}"),
                    hint="one of the two machines needs pip (python3-pip) and a package index",
                    code="ssh.dependencies",
                ) from error
            self._begin(machine)
            _send(machine, [self._source.wheel, *downloaded])

    def _begin(self, machine: Machine) -> None:
        """Start an empty environment."""
        machine.call("begin", size=self._source.size + sum(each.size for each in self._dependencies) + SPARE_BYTES)

    def _wheel_of(self, package: wheels.Package) -> Path:
        with self._packing:
            if package.name not in self._packed:
                self._packed[package.name] = wheels.write_wheel(package, self._scratch)
        return self._packed[package.name]


def _send(machine: Machine, files: Sequence[Path]) -> None:
    for file in files:
        machine.call("add_wheel", file=file, size=file.stat().st_size)

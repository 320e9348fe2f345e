"""The course of `freecloud upgrade`. Every step can be repeated, so a second run finishes an interrupted one."""

from __future__ import annotations

import argparse
import shlex
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import duration_ms, home_of, is_linux
from cli.ssh.connection import AGAIN, UNSUITABLE, ssh_command
from cli.upgrade import full_restart
from cli.upgrade.access_changes import access_changes
from cli.upgrade.installing import Installer
from cli.upgrade.machines import LOCAL, Machine
from cli.upgrade.rollout import POLL_S, Broken, Rollout
from cli.upgrade.source import Source, read_source
from daemon.base.escaping import one_line
from mesh.errors import FailedError, FreecloudError, MissingError, RefusedError, UnreachableError

if TYPE_CHECKING:
    from cli.documents import MeshUpgraded, SkippedNode

RAISE_S = 60.0


class Run:
    """One run of the command."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._options = options
        watch_s, timeout_s = (duration_ms(text) / 1000 for text in (options.watch, options.timeout))
        self._rollout = Rollout(watch_s, timeout_s, force=options.force)
        files = {"identity": options.ssh_identity, "config": options.ssh_config}
        self._logins = {host: ssh_command(host, port=options.ssh_port, **files) for host in options.ssh}
        self._machines: list[Machine] = []
        self._unreached: list[str] = []
        self._unsuitable: list[str] = []  # the destinations that cannot run this version

    def upgrade(self, path: Path) -> int:
        with TemporaryDirectory(prefix="freecloud-upgrade-") as scratch:
            source = read_source(path, Path(scratch))
            with self._sessions():
                self._check_all_suitable()
                old = full_restart.too_old(self._machines, source)
                self._check(source, old)
                try:
                    Installer(source, Path(scratch)).install_all(self._machines)
                except FailedError as error:
                    hint = "; ".join(filter(None, ("no node was restarted", error.hint)))
                    raise FailedError(error.what, why=error.why, hint=hint, code=error.stable_code) from error
                full_restart.restart_all(old, source, self._rollout)
                return self._roll_out(source, self._advice(path))

    def finish(self) -> int:
        with self._sessions():
            for machine in self._machines:
                if machine.is_held:
                    self._rollout.resume(machine, None)
            try:
                if self._rollout.held:
                    self._rollout.observe(self._rollout.held[-1])
            except Broken as broken:
                raise self._returned(broken, "the new version") from broken
            self._release()
            return self._report("finished", self._rollout.held, self._skipped(None), [])

    def undo(self) -> int:
        with self._sessions():
            if not any(machine.is_held or machine.was_down for machine in self._machines):
                why = "no node that was reached is in an unfinished upgrade"
                raise RefusedError("there is no upgrade to undo", why=why, code="upgrade.not-held")
            returned, failures = self._rollout.return_all(self._machines)
            if failures:
                raise FailedError("cannot undo the upgrade", why="; ".join(failures), hint=AGAIN, code="upgrade.down")
            return self._report("undone", returned, self._skipped(None), [])

    @contextmanager
    def _sessions(self) -> Iterator[None]:
        options, home = self._options, home_of(self._options)
        has_local = is_linux() and (options.home is not None or (home / "mesh").exists())
        local_home = str(home) if has_local else None  # a service may keep the node elsewhere, and the agent finds it
        wanted = {LOCAL: ["sh"]} if has_local or (is_linux() and not options.ssh) else {}
        with ExitStack() as stack:
            places: set[str] = set()
            try:
                for destination, command in (wanted | self._logins).items():
                    machine = Machine(destination, command, local_home if destination == LOCAL else options.remote_home)
                    stack.callback(machine.close)
                    self._admit(machine, places)
                if not self._machines:
                    hint = "run this on a node's machine, or name the machines with --ssh USER@HOST"
                    kind = UnreachableError if options.ssh else MissingError
                    raise kind("no node was reached", why="; ".join(self._unreached), hint=hint, code="upgrade.no-node")
                # The first switch tries the new version, so it falls to a trusted follower that can return.
                self._machines.sort(key=lambda each: (not each.can_return, not each.is_trusted, each.is_leader))
                yield
            except KeyboardInterrupt:
                output.note(f"interrupted: each machine completes its step; {AGAIN}")
                raise

    def _admit(self, machine: Machine, places: set[str]) -> None:
        try:
            python = None if machine.is_local else self._options.remote_python
            place = machine.find(python, self._machines[0].mesh_id if self._machines else "")
            if place in places:
                machine.close()
                return
            places.add(place)
            machine.claim()
        except FreecloudError as error:
            machine.close()
            self._unreached.append(str(error))
            if error.stable_code == UNSUITABLE:
                self._unsuitable.append(machine.destination)
            output.warn(str(error))
            return
        if machine.was_down:
            output.warn(f"{machine.name} was down on the version of an earlier run, and has returned to the one before")
        self._machines.append(machine)

    def _check_all_suitable(self) -> None:
        """Refuse to begin an upgrade that could not be finished. `_admit` has shown each cause and its cure."""
        if self._unsuitable:
            what = f"cannot upgrade, because the new version does not run on {', '.join(self._unsuitable)}"
            raise FailedError(what, hint="nothing was changed; fix that and run the command again", code=UNSUITABLE)

    def _check(self, source: Source, old: Sequence[Machine]) -> None:
        for machine in self._machines:
            what = f"cannot upgrade {machine.name} to {source.version}"
            if source.level < machine.level:
                why = f"it is at feature level {machine.level}, and that build supports only {source.level}"
                raise RefusedError(what, why=why, hint="give a newer build", code="upgrade.too-old")
            if not machine.can_return and machine.release != source.release and machine not in old:
                output.warn(f"{machine.name} cannot return to {machine.version}, because its files have been replaced")
        for notice in access_changes(self._machines, source):
            output.warn(notice)
            self._rollout.notices.append(notice)  # the report repeats it, minutes later
        if any(each.is_trusted for each in old):
            full_restart.check_all_reached(self._machines, source)
            full_restart.check_no_old_relay(self._machines, source)
            full_restart.ask_for_backup(source, is_confirmed=self._options.yes)
        elif old and not any(each.is_trusted for each in self._machines):
            full_restart.ask_to_cut_off(old, source, is_confirmed=self._options.yes)

    def _roll_out(self, source: Source, advice: Mapping[str, str]) -> int:
        rollout = self._rollout
        pending = [each for each in self._machines if each.release != source.release]
        try:
            for machine in self._machines:
                if machine.is_held and machine not in pending:
                    rollout.resume(machine, advice)
            if rollout.held:
                rollout.observe(rollout.held[-1])
            for machine in pending:
                rollout.switch(machine, source.release, source.version, advice)
        except Broken as broken:
            raise self._returned(broken, source.version) from broken
        except FreecloudError:
            if names := ", ".join(each.name for each in rollout.held):
                output.warn(f"{source.version} stays on {names}; to return, run `{advice['undo']}`")
            raise
        skipped = self._skipped(source)
        # A trusted node that still has to be upgraded may reveal a fault, and holds the level back anyway.
        blocking = [each["name"] for each in skipped if each["blocks"]]
        if not blocking:
            self._release()
        for machine in self._machines:
            machine.version = source.version
        state = "held" if blocking and rollout.held else "finished"
        return self._report(state, [*rollout.restarted, *rollout.held], skipped, blocking)

    def _returned(self, broken: Broken, version: str) -> FailedError:
        machine = broken.machine
        output.warn(f"{machine.name} does not work on {version}: {broken.why}")
        is_back = not machine.is_held
        returned, failures = self._rollout.return_all([*(each for each in self._machines if each != machine), machine])
        names = ", ".join(sorted(each.name for each in [*returned, *[machine] * is_back]))
        outcome = [f"{names} returned to the previous version"] if names else []
        if failures:
            outcome += [*failures, f"repair that, and run `{self._advice(None)['undo']}`"]
        code = "upgrade.down" if failures else "upgrade.returned"
        return FailedError(f"{machine.name} failed on {version}", why=broken.why, hint="; ".join(outcome), code=code)

    def _release(self) -> None:
        """End the holds, wait for the level to rise, and delete the installations that nothing needs."""
        for machine in self._machines:
            machine.call("release")
        until = time.monotonic() + RAISE_S
        levels = {each.id: each.call("level")["level"] for each in self._rollout.held}
        while levels and (mesh := self._mesh()) and time.monotonic() < until:
            trusted = [levels.get(node["id"], node["feature_level"] or 0) for node in mesh["nodes"] if node["trusted"]]
            has_reported = all(levels.get(n["id"]) in (None, n["feature_level"]) for n in mesh["nodes"])
            if has_reported and mesh["feature_level"] >= min(trusted):
                break
            time.sleep(POLL_S / 2)
        for machine in self._machines:
            try:
                machine.call("prune")
            except FailedError as error:
                self._rollout.notices.append(f"cannot delete the old installations: {error}")

    def _mesh(self) -> dict[str, Any]:
        """Return the mesh's nodes and level, or nothing if no trusted node answers."""
        for machine in self._machines:
            with suppress(FailedError):
                if machine.is_trusted:
                    return machine.call("mesh")
        return {}

    def _skipped(self, source: Source | None) -> list[SkippedNode]:
        """List the nodes without a session."""
        reached, old = {each.id for each in self._machines}, {each.version for each in self._machines}
        skipped: list[SkippedNode] = []
        for node in self._mesh().get("nodes", ()):
            if node["id"] in reached or node["state"] == "removed":
                continue
            is_new = source is not None and node["version"] == source.version
            # Two builds can have one version number. A held node reports its new number with its old level.
            is_new = (
                is_new and source is not None and (node["feature_level"] == source.level or source.version not in old)
            )
            how = "add --ssh USER@HOST for it, or run `freecloud upgrade` on its machine"
            if node["hosted"]:
                how = "it is hosted, so remove it and add it again"
            elif node["state"] not in ("alive", "draining"):
                how = f"it is {node['state']}; start it, and {how}"
            skipped.append(
                {
                    "name": one_line(node["name"]),
                    "version": node["version"] and one_line(node["version"]),
                    "hosted": bool(node["hosted"]),
                    "blocks": source is not None and bool(node["trusted"]) and not is_new,
                    "advice": how,
                }
            )
        return skipped

    def _advice(self, source: Path | None) -> dict[str, str]:
        """Return the commands that `status` shows on a held node."""
        options = self._options
        flags = [word for host in options.ssh for word in ("--ssh", host)]
        for name in ("ssh_port", "ssh_identity", "ssh_config", "remote_home", "remote_python", "home"):
            if (value := getattr(options, name)) is not None:
                is_path = name in ("ssh_identity", "ssh_config", "home")
                flags += [f"--{name.replace('_', '-')}", str(Path(value).expanduser().absolute() if is_path else value)]
        return {
            "machine": socket.gethostname(),
            "repeat": shlex.join(["freecloud", "upgrade", str(source.absolute()) if source else "--finish", *flags]),
            "undo": shlex.join(["freecloud", "upgrade", "--undo", *flags]),
        }

    def _report(self, state: Any, changed: Sequence[Machine], skipped: list[SkippedNode], blocking: list[str]) -> int:
        document: MeshUpgraded = {
            "state": state,
            "feature_level": self._mesh().get("feature_level"),
            "nodes": [
                {"name": each.name, "version": each.version, "changed": each in changed}
                for each in sorted(self._machines, key=lambda each: each.name)
            ],
            "skipped": skipped,
            "failed_logins": self._unreached,
            "notices": self._rollout.notices,
        }
        if self._options.json:
            output.result(document)
        else:
            _print(document)
        if blocking:
            why = "the upgraded nodes keep their old feature level, and can still return"
            hint = f"run the command again when it can reach every node, or end with `{self._advice(None)['repeat']}`"
            what = f"the upgrade is unfinished without {', '.join(blocking)}"
            details = {"why": why, "hint": hint} if state == "held" else {}
            return output.fail(FailedError(what, code="upgrade.unfinished", **details))
        if self._unreached:
            what = f"{output.count(len(self._unreached), 'machine')} could not be reached"
            return output.fail(FailedError(what, hint=AGAIN, code="upgrade.unfinished"))
        return 0


def _print(document: MeshUpgraded) -> None:
    for notice in document["notices"]:
        output.warn(notice)
    for node in document["nodes"]:
        verb = "returned to" if document["state"] == "undone" else "was upgraded to"
        output.line(f"{node['name']} {verb if node['changed'] else 'already runs'} {node['version']}")
    for other in document["skipped"]:
        advice = "" if document["state"] == "undone" else f": {other['advice']}"
        output.line(f"{other['name']} ({other['version'] or 'version unknown'}) was not reached{advice}")
    if document["feature_level"] is not None:
        output.line(f"the mesh is at feature level {document['feature_level']}")

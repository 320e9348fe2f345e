"""Switches nodes one at a time, and keeps checking all that it has switched. If one fails, they all return."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from cli import output
from cli.upgrade.machines import Machine
from daemon.base.escaping import one_line
from mesh.errors import FailedError, FreecloudError, UnavailableError

POLL_S = 1.0
SILENT_S = 60.0
"""A daemon that does not answer for this long hangs. Other problems may last until the timeout."""

RETURN_WAIT_S = 120.0
"""The wait for a safe stop before a return, which then goes ahead: the broken version may be the obstacle."""


class Broken(Exception):
    """A node does not work on the new version."""

    def __init__(self, machine: Machine, why: str) -> None:
        super().__init__(why)
        self.machine, self.why = machine, one_line(why)


class Rollout:
    """The switched nodes of one run.

    Args:
        watch_s: The time for which all of them must work after each switch.
        timeout_s: The limit for each wait.
        force: Whether to stop a node without asking if that is safe.
    """

    def __init__(self, watch_s: float, timeout_s: float, *, force: bool) -> None:
        self._watch_s, self._timeout_s, self._force = watch_s, timeout_s, force
        self.held: list[Machine] = []
        self.restarted: list[Machine] = []  # those that were too old to be held
        self.notices: list[str] = []
        self._troubled_since: dict[tuple[str, bool], float] = {}  # by node, and by whether it is silent

    def resume(self, machine: Machine, advice: Mapping[str, str] | None) -> None:
        """Take over a node that an earlier run has switched."""
        machine.call("resume", advice=advice)
        self.held.append(machine)

    def switch(self, machine: Machine, release: str, version: str, advice: Mapping[str, str]) -> None:
        """Restart a node on the new version once that is safe, and watch all switched nodes."""
        self._wait_until_safe(machine)
        output.note(f"{machine.name}: restarting on {version}")
        try:
            notices = machine.call("switch", name=release, advice=advice)["notices"]
        except FailedError as error:
            why = ": ".join(filter(None, (error.what.removeprefix(f"{machine.destination}: "), error.why)))
            if error.stable_code == "upgrade.returned":  # the agent has done that
                machine.is_held = False
            elif error.stable_code == "upgrade.down":
                machine.is_held = True
            else:
                raise
            raise Broken(machine, why) from error
        machine.is_held = True
        self.held.append(machine)
        self.add_notices(machine, notices)
        self.observe(machine)

    def add_notices(self, machine: Machine, notices: Sequence[str]) -> None:
        self.notices += [f"{machine.name}: {one_line(notice)}" for notice in notices]

    def observe_restarted(self, machines: Sequence[Machine]) -> None:
        """Wait until nodes that were started together on the new version work."""
        self.restarted += machines
        if machines:
            self.observe(max(machines, key=lambda each: each.is_trusted))

    def observe(self, machine: Machine) -> None:
        """Wait until this node has answered a query, and all switched nodes have worked for the whole period."""
        output.note(f"{machine.name}: watching for {self._watch_s:.0f} s")
        has_queried, shown = not machine.is_trusted, ""
        well_s, troubled_s, was_well, last = 0.0, 0.0, False, time.monotonic()
        while True:
            trouble = self._look()
            if trouble is None and not has_queried:
                problem = machine.call("query")["problem"]
                has_queried, trouble = not problem, Broken(machine, problem) if problem else None
            passed_s, last = (now := time.monotonic()) - last, now
            if trouble is None:
                if (well_s := well_s + passed_s * was_well) >= self._watch_s:
                    return
            elif (troubled_s := troubled_s + passed_s) > self._timeout_s:
                raise trouble
            else:
                shown = _show(f"{trouble.machine.name}: waiting, because {trouble.why}", shown)
            was_well = trouble is None
            time.sleep(POLL_S)

    def _look(self) -> Broken | None:
        """Check every switched node. Raise a problem that is final, and return one that may pass."""
        found = None
        for machine in (*self.restarted, *self.held):
            verdict, now = machine.call("check"), time.monotonic()
            is_silent = bool(verdict.get("silent"))
            self._troubled_since.pop((machine.id, not is_silent), None)
            if not verdict["problem"]:
                self._troubled_since.pop((machine.id, is_silent), None)
                continue
            found = Broken(machine, verdict["problem"])
            lasted_s = now - self._troubled_since.setdefault((machine.id, is_silent), now)
            if verdict["fatal"] or lasted_s > min(self._timeout_s, SILENT_S if is_silent else self._timeout_s):
                raise found
        return found

    def _wait_until_safe(self, machine: Machine) -> None:
        until, shown = time.monotonic() + self._timeout_s, ""
        while True:
            trouble, (obstacles, costs) = self._look(), self._stop_check(machine)
            if trouble is None and not obstacles:
                for cost in costs:
                    output.note(f"{machine.name}: {cost}")
                return
            if time.monotonic() > until:
                raise trouble or UnavailableError(
                    f"it is still not safe to stop {machine.name} after {self._timeout_s:.0f} s",
                    why="; ".join(obstacles),
                    hint="repair that and run the same command again, or accept the outage with --force",
                    code="upgrade.unsafe",
                )
            why = obstacles[0] if trouble is None else f"on {trouble.machine.name}, {trouble.why}"
            shown = _show(f"{machine.name}: waiting to stop, because {why}", shown)
            time.sleep(POLL_S)

    def _stop_check(self, machine: Machine) -> tuple[list[str], list[str]]:
        if self._force:
            return [], []
        try:
            check = machine.call("can_stop")
        except FailedError as error:  # it may be busy
            return [": ".join(filter(None, (error.what, error.why)))], []
        return [one_line(each) for each in check["obstacles"]], [one_line(each) for each in check["costs"]]

    def return_all(self, machines: Sequence[Machine]) -> tuple[list[Machine], list[str]]:
        """Return the held nodes to their previous versions, the failing ones first. Also return what went wrong."""
        pending = [each for each in reversed(machines) if each.is_held]
        returned, failures = [], []
        while pending:
            machine = self._next_to_return(pending)
            pending.remove(machine)
            output.note(f"{machine.name}: returning to its previous version")
            try:
                machine.version = one_line(machine.call("undo")["version"])
            except FreecloudError as error:
                failures.append(f"{machine.name} did not return ({': '.join(filter(None, (error.what, error.why)))})")
            else:
                machine.is_held = False
                returned.append(machine)
        return returned, failures

    def _next_to_return(self, pending: Sequence[Machine]) -> Machine:
        until = time.monotonic() + min(RETURN_WAIT_S, self._timeout_s)
        while time.monotonic() < until:
            for machine in pending:
                with suppress(FreecloudError):  # `undo` reports it
                    if not (verdict := machine.call("check")).get("silent") and not verdict.get("is_down"):
                        continue
                return machine
            for machine in pending:
                with suppress(FreecloudError):
                    if not self._stop_check(machine)[0]:
                        return machine
            time.sleep(POLL_S)
        return pending[0]


def _show(text: str, shown: str) -> str:
    if text != shown:
        output.note(text)
    return text

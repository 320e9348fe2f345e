"""Switches one node between installations, with a journal from which any later run can finish or undo the switch.

While the journal's state is "held", the node keeps its previous version's feature level, so a return is always safe.
A node that is too old for that goes through the state "stopped" instead, from which it only goes forward.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from cli.ssh.remote.checks import problems, working_parts
from cli.ssh.remote.daemons import Daemon, Start, enter_directory, systemctl
from cli.ssh.remote.installation import Installation
from cli.ssh.remote.launchers import UPGRADED, apply, command_edits, revert, unit_edits, without_checkouts
from cli.ssh.remote.node import SECRET_LOST, keep_apps_python, write_private
from cli.ssh.remote.processes import Failure, cause, run

HOLD_FILE = "upgrade-hold.json"
"""See `daemon.cluster.level_hold`."""

PRINT_VERSION = "from daemon.version import VERSION, FEATURE_LEVEL; print(VERSION, FEATURE_LEVEL)"
LOAD_SETTINGS = """
import json, os, sys
from daemon.config.config import load_config
from mesh.errors import FreecloudError
try:
    load_config(json.loads(sys.argv[1]), os.environ)
except FreecloudError as error:
    sys.exit(str(error))
"""
CHECK_SELINUX = """
import sys
from cli.service.installation import check_selinux
from mesh.errors import RefusedError
try:
    check_selinux(sys.executable)
except RefusedError as error:
    sys.exit(error.why)
"""
DETACHED = "the daemon ran in the foreground, and now runs in the background"
MANAGED_PARTS = ("app ", "postgres")
"""These count against a new version only if they worked before it."""

CRASHES = ("task ", "sql")


def journals(installation: Installation) -> list[dict[str, Any]]:
    return [json.loads(path.read_bytes()) for path in sorted(installation.folder.glob("upgrades/*.json"))]


class Switch:
    """One node's upgrade. The journal is in `upgrades/` of the installation folder."""

    def __init__(self, installation: Installation, home: Path) -> None:
        self.daemon = Daemon(home)
        self._installation, self._hold = installation, home / HOLD_FILE
        name = hashlib.sha256(os.fsencode(home.resolve())).hexdigest()[:16]
        self.path = installation.folder / "upgrades" / f"{name}.json"
        self.journal: dict[str, Any] = {}

    @property
    def is_held(self) -> bool:
        return self.journal.get("state") in ("held", "returning")

    def load(self) -> None:
        """Read the journal, and close it if the node has left the hold in another way."""
        self.journal = json.loads(self.path.read_bytes()) if self.path.exists() else {}
        if not self.is_held:
            return
        python = self.daemon.python()
        if python and python != self.journal["new"]["python"]:  # a step was cut short, or the owner has installed
            if python in self.journal["held_pythons"]:  # the build of an earlier run, which still has its hold
                self._save(new={**self.journal["new"], "python": python})
            else:
                self._restore_files()
                self._save(state="undone")
        elif self.journal["state"] == "held" and self.journal["pid"] and not self._hold.exists():
            self._save(state="done")

    def can_return(self) -> bool:
        """Check that the files of the running version are still there. `git pull` or pipx may have replaced them."""
        if self.is_held:
            return bool(self.journal["can_return"])
        start, node = self.daemon.describe(), self.daemon.get("/v1/status")["node"]
        with suppress(FileNotFoundError):
            found = run([start["python"], "-P", "-c", PRINT_VERSION], extra=start["environment"], inherit=False)
            return found.stdout.split() == [node["version"], str(node["feature_level"])]
        return False

    def check_settings(self, python: str) -> None:
        """Raise if the version of this Python would refuse the running daemon's settings, or systemd this Python."""
        start = self.daemon.describe()
        flags = {name.replace("-", "_"): value for name, value in start["flags"].items()}
        command = [python, "-P", "-c", LOAD_SETTINGS, json.dumps({**flags, "home": str(self.daemon.home)})]
        enter_directory(start)
        done = run(command, extra=without_checkouts(start["environment"]), inherit=False)
        if done.returncode:
            raise Failure("the new version refuses this node's settings", why=cause(done))
        is_system_unit = start["unit"] and not start["unit"]["user"]
        if is_system_unit and (done := run([python, "-P", "-c", CHECK_SELINUX])).returncode:
            what = f"SELinux keeps {start['unit']['name']} from starting {os.path.realpath(python)}"
            hint = "install the distribution's Python 3.14 there; on this machine, also run the command with it"
            raise Failure(what, why=cause(done), hint=hint)

    def forward(self, python: str, advice: Mapping[str, str]) -> list[str]:
        """Restart the node with this Python, or else as it ran before. Return notices."""
        notices = self._begin(python, advice)
        try:
            keep_apps_python(self.daemon.home, self.journal["previous"]["python"])
            self._write_hold(python)
            self._point(self.journal["edits"])
            self.daemon.stop(self.journal["previous"])
            self.daemon.start(self.journal["new"])
            self._save(pid=self.daemon.pid())
        except (Failure, OSError) as error:
            why = ": ".join(filter(None, (str(error), error.fields["why"] if isinstance(error, Failure) else "")))
            try:
                self.back()
            except (Failure, OSError) as second:
                raise Failure(
                    why, why=f"the previous version did not start either: {second}", code="upgrade.down"
                ) from error
            raise Failure(why, code="upgrade.returned") from error
        return notices

    def _begin(self, python: str, advice: Mapping[str, str]) -> list[str]:
        """Write the journal. A node that is held already keeps the version to which it would return."""
        start = self.daemon.describe()
        plan, notices = self._plan(start, python)
        if self.is_held:
            original = self.journal["edits"]
            plan["edits"] = {path: (original.get(path, texts)[0], texts[1]) for path, texts in plan["edits"].items()}
        else:
            status = self.daemon.get("/v1/status")
            self.journal = {
                "home": str(self.daemon.home),
                "previous": start,
                "version": status["node"]["version"],
                "level": status["node"]["feature_level"],
                "can_return": self.can_return(),
                "worked": working_parts(self.daemon),
                "warned": " ".join(status["warnings"]),
                "held_pythons": [],
            }
        self.journal["held_pythons"].append(python)
        self._save(state="held", **plan, advice=dict(advice), pid=None)
        return notices

    def _plan(self, start: Start, python: str) -> tuple[dict[str, Any], list[str]]:
        """Return the journal's fields that say how to start the node with this Python, and notices."""
        known = [str(Path(start["python"]).with_name("freecloud")), *self.journal.get("commands", ())]
        edits, notices = command_edits(known, self._installation.link, python, self._installation.releases)
        commands = list(edits)
        if start["unit"]:
            edits |= unit_edits(start["unit"], python)
        if start["is_foreground"]:
            notices.append(DETACHED)
        if start["loses_secret"]:
            notices.append(SECRET_LOST)
        new: Start = {**start, "python": python, "environment": without_checkouts(start["environment"])}
        return {"new": new, "edits": edits, "commands": commands}, notices

    def stop_for(self, python: str, worked: Sequence[str]) -> list[str]:
        """Stop the node, so that its next start uses this Python and has no hold. Return notices.

        Args:
            worked: Its `working_parts` from before any node was stopped.
        """
        start = self.daemon.describe()
        plan, notices = self._plan(start, python)
        keep_apps_python(self.daemon.home, start["python"])
        self.journal = {"home": str(self.daemon.home), "previous": start, "worked": list(worked), "warned": ""}
        self._save(state="stopped", **plan, pid=None)
        self._leave_previous()
        return notices

    def start_stopped(self) -> None:
        """Start the node on its new version if `stop_for` was begun, in this run or an earlier one."""
        if self.journal.get("state") != "stopped":
            return
        if self.daemon.python() in ("", self.journal["previous"]["python"]):  # else a reboot or the owner started it
            self._leave_previous()
            self.daemon.start(self.journal["new"])
        self._save(state="done", edits={}, pid=self.daemon.pid())

    def _leave_previous(self) -> None:
        self.daemon.stop(self.journal["previous"])
        self._point(self.journal["edits"])
        self._hold.unlink(missing_ok=True)

    def resume(self, advice: Mapping[str, str]) -> None:
        """Take over a node that an earlier run has switched. It may have been restarted since."""
        self._save(advice=dict(advice), pid=self.daemon.pid())
        self._write_hold(self.journal["new"]["python"])

    def back(self) -> None:
        """Restart a held node with its previous version."""
        self.daemon.stop(self.journal["previous"])
        self._save(state="returning")
        self._restore_files()
        if not self.journal["can_return"]:  # that installation now has newer code, which must not raise the level
            self._write_hold(self.journal["previous"]["python"])
        self.daemon.start(self.journal["previous"])
        self._save(state="undone")

    def verdict(self) -> dict[str, Any]:
        """Return the switched node's problem, if any, and whether waiting cannot cure it."""
        if (pid := self.daemon.pid()) is None or pid != self.journal["pid"]:
            last = self.daemon.last_words(self.journal["new"]) if pid is None else ""
            problem = f"the daemon has exited; its log ends with: {last}" if last else "the daemon has exited"
            return {"problem": problem, "fatal": True, "is_down": pid is None}
        try:
            found = problems(self.daemon, self.daemon.get("/v1/status"))
        except Failure as error:
            return {"problem": str(error), "fatal": False, "silent": True}
        except (LookupError, TypeError) as error:
            return {"problem": f"its API gives a malformed answer ({error!r})", "fatal": True}
        new = {key: text for key, text in found.items() if not self._failed_before(key)}
        return {"problem": "; ".join(new.values()), "fatal": any(key.startswith(CRASHES) for key in new)}

    def _failed_before(self, subject: str) -> bool:
        if subject.startswith("task "):
            return f"task {subject.removeprefix('task ')!r}" in self.journal["warned"]
        return subject.startswith(MANAGED_PARTS) and subject not in self.journal["worked"]

    def query(self) -> str:
        """Run a statement, because the SQL process starts only on demand. Return why it failed, or ""."""
        new = self.journal["new"]
        try:
            done = self.daemon.command(new["python"], new["environment"], "db", "query", "SELECT 1")
        except Failure:
            return "a SQL query does not finish"
        return f"a SQL query fails: {cause(done)}" if done.returncode else ""

    def release(self) -> None:
        """End the hold. The daemon notices that, and reports its own level."""
        if self.is_held:
            self._save(state="done", edits={})
        self._hold.unlink(missing_ok=True)

    def _write_hold(self, python: str) -> None:
        journal = self.journal
        prefixes = [str(Path(each).parents[1]) for each in (*journal["held_pythons"], python)]
        hold = {"prefixes": prefixes, "feature_level": journal["level"], **journal["advice"]}
        write_private(self._hold, json.dumps({**hold, "previous_version": journal["version"]}).encode())

    def _point(self, edits: Any) -> None:
        apply(edits)
        if unit := self.journal["previous"]["unit"]:
            systemctl(unit, "daemon-reload")

    def _restore_files(self) -> None:
        revert(self.journal["edits"])
        self._point({})
        self._hold.unlink(missing_ok=True)

    def _save(self, **changes: object) -> None:
        self.journal |= changes
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_private(self.path, json.dumps(self.journal).encode())


def prune(installation: Installation) -> None:
    """Delete the installations that freecloud made, unless a node, its last upgrade or a process needs them."""
    for folder in sorted(installation.releases.glob("*")):
        if not _is_needed(installation, folder):
            (folder / "build").unlink(missing_ok=True)  # an interrupted deletion must not look like an installation
            shutil.rmtree(folder)
    first = installation.current  # from `nodes add --ssh`; its command stays, and leads to the new version
    is_replaced = installation.command.is_file() and installation.command.read_text().startswith(UPGRADED)
    is_ours = (first / "build").is_file() and (first / "lib").is_dir()
    if is_ours and is_replaced and not _is_needed(installation, first):
        (first / "build").write_text("pruned")
        shutil.rmtree(first / "lib")


def _is_needed(installation: Installation, folder: Path) -> bool:
    pythons = (journal[side]["python"] for journal in journals(installation) for side in ("previous", "new"))
    if any(Path(python).is_relative_to(folder) for python in pythons):
        return True
    for process in Path("/proc").glob("[0-9]*"):  # an app's supervisor outlives its daemon
        is_named = False
        with suppress(OSError):  # it has ended, or its root is hidden
            is_named = os.fsencode(f"{folder}/") in (process / "cmdline").read_bytes()
            is_named = is_named and Path(f"{process}/root{folder}").samefile(folder)  # a container has its own
        if is_named:
            return True
    return False

"""Runs one of this folder's scripts with k6, and reads its summary."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.samples import NotMeasuredError
from tests.e2e.cluster import Daemon

INSTALLED = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests" / "k6" / "bin" / "k6"
THRESHOLD_MISSED = 99
"""The exit status of a run that completed but missed a threshold."""


@dataclass(frozen=True, slots=True)
class Summary:
    """The result of a run. Times are in milliseconds."""

    metrics: Mapping[str, Mapping[str, float]]
    failures: list[tuple[int, str]]  # the Unix time at which the request started, and its error

    @property
    def requests(self) -> int:
        return int(self.metrics["failed"]["passes"] + self.metrics["failed"]["fails"])

    @property
    def failed(self) -> int:
        """The failed requests, and those that k6 could not start because all its clients were waiting."""
        return int(self.metrics["failed"]["passes"]) + self.count("dropped_iterations")

    @property
    def p99_ms(self) -> float:
        return self.metrics["latency"]["p(99)"]

    @property
    def rate(self) -> float:
        return self.metrics["iterations"]["rate"]

    def count(self, name: str) -> int:
        return int(self.metrics[name]["count"]) if name in self.metrics else 0


@dataclass(frozen=True, slots=True)
class Load:
    """A k6 process."""

    process: subprocess.Popen[bytes]
    folder: Path

    @property
    def is_running(self) -> bool:
        return self.process.poll() is None

    def summary(self, limit_s: float = 600.0) -> Summary:
        """Wait for the end of the run."""
        status = self.process.wait(limit_s)
        log = (self.folder / "log").read_text(errors="replace")
        if status not in (0, THRESHOLD_MISSED):
            raise NotMeasuredError(f"k6 exited with status {status}: {log[-500:]}")
        failures = [(int(at), error) for at, error in re.findall(r"^failed (\d+) (.*)$", log, re.MULTILINE)]
        return Summary(json.loads((self.folder / "summary.json").read_text())["metrics"], failures)


@contextmanager
def k6(script: str, **variables: object) -> Iterator[Load]:
    """Start a script with these environment variables, and stop it on exit."""
    program = str(INSTALLED) if INSTALLED.exists() else shutil.which("k6")
    if program is None:
        raise NotMeasuredError("k6 is not installed; run `tests/system-packages.sh nightly`")
    with tempfile.TemporaryDirectory(prefix="k6-") as name, Path(name, "log").open("wb") as log:
        flags = ["--no-usage-report", "--quiet", "--address=", "--log-format=raw", "--summary-export=summary.json"]
        command = [program, "run", *flags, str(Path(__file__).with_name(script))]
        environment = {"HOME": name} | {key: str(value) for key, value in variables.items()}
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=log, cwd=name, env=environment)
        try:
            yield Load(process, Path(name))
        finally:
            process.kill()
            process.wait()


def run_k6(script: str, **variables: object) -> Summary:
    with k6(script, **variables) as load:
        return load.summary()


def targets(nodes: Iterable[Daemon], listener: str) -> str:
    """Return the value of TARGETS for the nodes' "ingress" or "http" listeners."""
    return ",".join(f"http://{node.addresses[listener]}" for node in nodes)


def api_token(node: Daemon, scope: str) -> str:
    done = node.run("auth", "tokens", "create", f"k6-{scope}", "--scope", scope, "--json")
    if done.status != 0:
        raise NotMeasuredError(f"no API token: {done.err.strip()}")
    return str(done.json["token"])

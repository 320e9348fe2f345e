"""Masking a build's output, and finding the cause of a failure in what the real tools print."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from scheduler.builds.output import BuildLog, failure_cause
from scheduler.runtimes.logs import LogRecord, read_tail
from scheduler.runtimes.runtime import NodeAppLimits

NPM = """npm error code ETARGET
npm error notarget No matching version found for express@^99.
npm error notarget In most cases you or one of your dependencies are requesting
npm error A complete log of this run can be found in: /x/debug-0.log"""
VITE = """✗ Build failed in 31ms
error during build:
Unexpected token in main.js
    at viteLog (file:///x/dep.js:46374:15)
    at onError (file:///x/dep.js:46432:18)"""
SETUP = """  error: subprocess-exited-with-error
  × python setup.py egg_info did not run successfully.
      Error: pg_config executable not found.
      [end of output]
  note: This error originates from a subprocess, and is likely not a problem with pip.
error: metadata-generation-failed
hint: See above for details."""
PNPM = """ ERR_PNPM_OUTDATED_LOCKFILE  Cannot install with "frozen-lockfile"
 ELIFECYCLE  Command failed with exit code 1."""


@pytest.mark.parametrize(
    ("output", "cause"),
    [
        (NPM, "No matching version found for express@^99."),
        (VITE, "Unexpected token in main.js"),
        (SETUP, "Error: pg_config executable not found."),
        (PNPM, 'ERR_PNPM_OUTDATED_LOCKFILE  Cannot install with "frozen-lockfile"'),
        ("error: bell\a", "error: bell\\x07"),
        ("step 1\nstep 2", ""),
    ],
)
def test_the_cause_is_the_tools_own_error_line(output: str, cause: str) -> None:
    assert failure_cause(output.splitlines()) == cause


def test_credentials_colours_and_progress_bars_are_removed(tmp_path: Path) -> None:
    with closing(BuildLog(tmp_path / "log", NodeAppLimits())) as log:
        log.hide(["first line\nsecond line", "true"])
        for text in ("from https://me:p@ss@example.test/@scope", "second line is true", "10%\r\x1b[32m100%\x1b[0m\r"):
            log.relay(LogRecord(0, "stdout", text, continued=False))
    lines = [record.text for record in read_tail(tmp_path / "log", 10, 4096)[0]]
    assert lines == ["from https://****@example.test/@scope", "**** is true", "100%"]

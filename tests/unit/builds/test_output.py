"""Masking a build's output, and finding the cause of a failure in what the real tools print."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from scheduler.builds.output import BuildLog, failure_cause, version_advice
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
        ("tail: out of memory", "tail: out of memory"),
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


IGNORED = (
    "ERROR: Ignored the following versions that require a different python version: 6.0 Requires-Python >=3.12; "
    "7.0 Requires-Python >=3.14\nERROR: No matching distribution found for "
)


@pytest.mark.parametrize(
    ("output", "line"),
    [
        (IGNORED + "Django==7.0", 'python: ">=3.14"'),
        (IGNORED + "django<6.1,>=6.0", 'python: ">=3.12"'),
        (IGNORED + "Django==99", ""),
        ("ERROR: Package 'a' requires a different Python: 3.11.2 not in '<4,>=3.13'", 'python: "<4,>=3.13"'),
        ("which is incompatible with the project's Python requirement: `==3.12.*`", 'python: "3.12"'),
        ('npm error notsup Required: {"node":">=22"}', 'nodejs: ">=22"'),
        ("npm warn EBADENGINE   required: { node: '^20.19.0 || ^22.12.0' },", 'nodejs: ">=22.12.0,<23"'),
        ('error a@1: The engine "node" is incompatible with this module. Expected version "22.x".', 'nodejs: "22"'),
        ("go: go.mod requires go >= 1.27 (running go 1.22.1)", 'go: ">=1.27"'),
        ("npm error 404 Not Found", ""),
    ],
)
def test_a_complaint_about_the_runtime_names_the_line_to_add(output: str, line: str) -> None:
    advice = version_advice(output.splitlines())
    assert f"`versions: {{{line}}}`" in advice if line else not advice

"""Reading the `stop` block of a manifest."""

from __future__ import annotations

from scheduler.manifest.container_spec import CONTAINER
from scheduler.manifest.manifest import EXCLUSIVE_GRACE_S, GRACE_S_MAX, STATIC, Stop, show_duration
from scheduler.manifest.manifest_fields import Section
from scheduler.manifest.yaml_nodes import Mapping, describe, mistake

SIGNALS = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH")

LINUX_SIGNALS = tuple(f"SIG{name}" for name in (
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM", "TERM",
    "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO",
    "PWR", "SYS",
))  # fmt: skip
"""By their numbers, from 1. A container may have any but SIGKILL, because only its first process gets the signal."""


def read_stop(top: Section, runtime: str, exclusive: bool) -> Stop:
    """Read `stop`, and check it against the rest of the manifest."""
    if not top.has("stop"):
        return Stop()
    node = top.node_of("stop")
    if not isinstance(node, Mapping):
        hint = "for example, stop: {signal: SIGINT, grace: 30s}"
        raise mistake(node, "stop must be a mapping", why=f"got {describe(node)}", hint=hint)
    section = Section(node, "stop", ("signal", "grace"))
    stop = Stop(
        _signal(section, is_container=runtime == CONTAINER), section.duration_s("grace", Stop().grace_s, 0, GRACE_S_MAX)
    )
    if runtime == STATIC and stop.signal != Stop().signal:
        raise mistake(section.node_of("signal"), "stop.signal does not apply to a static site", hint="remove it")
    if exclusive and section.has("grace") and stop.grace_s > EXCLUSIVE_GRACE_S:
        raise mistake(
            section.node_of("grace"),
            f"stop.grace must be at most {show_duration(EXCLUSIVE_GRACE_S)} for an exclusive app",
            why="the replica must have exited before its successor starts",
            hint="lower it, or remove `exclusive: true`",
        )
    return stop


def _signal(section: Section, *, is_container: bool) -> str:
    name = "SIG" + section.text("signal", Stop().signal).upper().removeprefix("SIG")
    if name not in SIGNALS and not (is_container and name in LINUX_SIGNALS and name != "SIGKILL"):
        node = section.node_of("signal")
        hint = "use `grace: 0s` to kill the app at once" if name in ("SIGKILL", "SIG9") else ""
        allowed = "the name of a signal, such as SIGINT" if is_container else f"one of {', '.join(SIGNALS)}"
        raise mistake(node, f"stop.signal must be {allowed}", why=f"got {describe(node)}", hint=hint)
    return name

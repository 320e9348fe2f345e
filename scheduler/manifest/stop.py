"""Reading the `stop` block of a manifest."""

from __future__ import annotations

from scheduler.manifest.manifest import EXCLUSIVE_GRACE_S, GRACE_S_MAX, STATIC, Stop, show_duration
from scheduler.manifest.manifest_fields import Section
from scheduler.manifest.yaml_nodes import Mapping, describe, mistake

SIGNALS = ("SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH")


def read_stop(top: Section, runtime: str, exclusive: bool) -> Stop:
    """Read `stop`, and check it against the rest of the manifest."""
    if not top.has("stop"):
        return Stop()
    node = top.node_of("stop")
    if not isinstance(node, Mapping):
        hint = "for example, stop: {signal: SIGINT, grace: 30s}"
        raise mistake(node, "stop must be a mapping", why=f"got {describe(node)}", hint=hint)
    section = Section(node, "stop", ("signal", "grace"))
    stop = Stop(_signal(section), section.duration_s("grace", Stop().grace_s, 0, GRACE_S_MAX))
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


def _signal(section: Section) -> str:
    name = "SIG" + section.text("signal", Stop().signal).upper().removeprefix("SIG")
    if name not in SIGNALS:
        node = section.node_of("signal")
        hint = "use `grace: 0s` to kill the app at once" if name in ("SIGKILL", "SIG9") else ""
        raise mistake(node, f"stop.signal must be one of {', '.join(SIGNALS)}", why=f"got {describe(node)}", hint=hint)
    return name

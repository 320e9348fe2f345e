"""Gives the cron jobs that state no time zone the one of their app's `TZ` variable. No I/O."""

from __future__ import annotations

from dataclasses import replace

from mesh.errors import UsageError
from mesh.levels import GATE
from scheduler.manifest.manifest import CronJob, Manifest
from scheduler.manifest.schedule import ZONE_LEVEL, normalize_zone

UTC_VALUES = ("", "UTC", "UTC0", "Etc/UTC")


def with_cron_zones(manifest: Manifest, before: Manifest | None, variable: str) -> Manifest:
    """Make the jobs follow `variable`, the value of TZ. A schedule that an older version deployed keeps its times.

    Raises:
        UsageError: A job should follow TZ, which does not name a time zone.
    """
    if not GATE.allows(ZONE_LEVEL):  # during an upgrade, all jobs stay in UTC
        return manifest
    kept = {(job.name, job.schedule) for job in (before.cron if before else ()) if _ignores_variable(job)}
    jobs = []
    for job in manifest.cron:
        if job.timezone or (job.name, job.schedule) in kept:
            jobs.append(job)
        else:
            jobs.append(replace(job, timezone=_zone_of(variable, job), follows_app=True))
    return replace(manifest, cron=tuple(jobs))


def zone_notices(manifest: Manifest, variable: str) -> list[str]:
    """Name the zone of each job that states none."""
    notices = []
    for job in manifest.cron:
        if job.follows_app and job.timezone:
            notices.append(f"cron job {job.name} follows TZ: {job.timezone}")
        elif _ignores_variable(job) and variable not in UTC_VALUES:
            kept = "keeps its times in UTC, not in TZ; give it a `timezone` to change that"
            notices.append(f"cron job {job.name} {kept}")
        elif not job.timezone:
            notices.append(f"cron job {job.name} runs in UTC")
    return notices


def _ignores_variable(job: CronJob) -> bool:
    return not job.timezone and not job.follows_app


def _zone_of(variable: str, job: CronJob) -> str:
    """Return the zone that TZ names, or "" for UTC. An error does not quote the value, which may be a secret's."""
    if variable in UTC_VALUES:
        return ""
    try:
        return normalize_zone(variable.removeprefix(":").removeprefix("/usr/share/zoneinfo/"))
    except ValueError:
        what = f"cron job {job.name} cannot follow the variable TZ"
        why = "its value, from a secret, `env` or the image, is not the name of a time zone such as Europe/Berlin"
        hint = "set TZ to such a name, or give the job a `timezone`"
        raise UsageError(what, why=why, hint=hint, code="app.settings") from None

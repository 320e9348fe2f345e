"""Cron schedules: five fields, in UTC. The cronsim library does the work and is imported on first use."""

from __future__ import annotations

from datetime import UTC, datetime

SHORTHANDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def normalize_schedule(text: str) -> str:
    """Validate a schedule and return it as five fields separated by single spaces.

    Raises:
        ValueError: The schedule is invalid; the message names the field.
    """
    from cronsim import CronSim, CronSimError

    fields = SHORTHANDS.get(text.strip().lower(), text).split()
    if len(fields) != 5:
        raise ValueError(f"expected 5 fields (minute, hour, day of month, month, day of week), got {len(fields)}")
    schedule = " ".join(fields)
    try:
        first = next(CronSim(schedule, datetime(2000, 1, 1, tzinfo=UTC)), None)
    except CronSimError as error:
        raise ValueError(str(error).lower()) from error
    if first is None:
        raise ValueError("it matches no date")
    return schedule


def next_slot(schedule: str, after_s: float) -> int | None:
    """Return the first time after `after_s` that a valid schedule names, in Unix seconds; None if there is none."""
    from cronsim import CronSim

    found = next(CronSim(schedule, datetime.fromtimestamp(int(after_s), UTC)), None)
    return None if found is None else int(found.timestamp())


def previous_slot(schedule: str, before_s: float) -> int | None:
    """Return the last time before `before_s` that a valid schedule names, in Unix seconds; None if there is none."""
    from cronsim import CronSim

    found = next(CronSim(schedule, datetime.fromtimestamp(int(before_s), UTC), reverse=True), None)
    return None if found is None else int(found.timestamp())

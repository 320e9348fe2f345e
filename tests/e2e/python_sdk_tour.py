"""A program that uses the installed SDK. It prints `kill` when its first node is to die, and waits for a line."""

import importlib.util
import os
import sys
from datetime import date
from pathlib import Path

import freecloud

assert Path(freecloud.__file__).is_relative_to(sys.prefix)
assert not any(importlib.util.find_spec(name) for name in ("daemon", "cli", "mesh", "trio", "re2"))


def work(cloud: freecloud.Client, number: int) -> None:
    app = cloud.apps.deploy("ticker", name=f"ticker{number}")
    assert app["outcome"] == "healthy"
    cloud.db.query("INSERT INTO visits VALUES ($1, $2)", number, date(2030, 1, number))
    rows = cloud.db.query("SELECT day FROM visits ORDER BY number", read_only=True)
    assert rows == [(date(2030, 1, day),) for day in range(1, number + 1)], rows
    cloud.storage.upload(b"visit %d" % number, f"visits/{number}")
    assert [each["key"] for each in cloud.storage.list("visits/")][-1] == f"visits/{number}"


def read_ticks(lines: freecloud.Logs, ticks: dict[str, list[int]], *, until_notice: bool) -> None:
    """Read five lines of a replica that survives; with `until_notice`, those after the report of the break."""
    count = 0
    for line in lines:
        until_notice = until_notice and "continued at" not in line["text"]
        if line["stream"] == "stdout":
            assert line["at_ms"] > 0
            ticks.setdefault(line["replica"], []).append(int(line["text"].split()[1]))
            count += not until_notice and line["node"] != "n1"
        if count == 5:
            return
    raise AssertionError("the log ended")


with freecloud.connect() as cloud, freecloud.connect() as idle:
    assert cloud.status()["node"]["name"] == idle.status()["node"]["name"] == "n1"
    cloud.db.query("CREATE TABLE visits (number int PRIMARY KEY, day date)")
    work(cloud, 1)
    content = os.urandom(24 << 20)  # more than the sockets' buffers hold
    cloud.storage.upload(content, "large")
    lines, ticks = cloud.apps.logs("ticker1", follow=True), {}
    read_ticks(lines, ticks, until_notice=False)
    events = cloud.events.follow()
    download = cloud.storage.open("large")
    start = next(download)
    rows = cloud.db.stream("SELECT repeat('x', 1000) FROM generate_series(1, 1000000)")

    print("kill", flush=True)
    input()

    assert start + download.read() == content
    try:
        raise AssertionError(f"a cut result ended normally after {sum(1 for _ in rows)} rows")
    except freecloud.StreamCutError:
        pass
    read_ticks(lines, ticks, until_notice=True)
    lines.close()
    assert any(event["kind"] == "reconnected" for event in events)
    events.close()
    assert all(seen == list(range(seen[0], seen[0] + len(seen))) for seen in ticks.values()), ticks
    idle.storage.upload(b"a write on a client that has not noticed yet", "late")
    work(cloud, 2)
    assert cloud.status()["node"]["name"] != "n1"
print("done")

"""A worker with one replica has ended before its successor starts, on the same node or on another."""

from __future__ import annotations

from scheduler.planning.model import WAITING_FOR_ROOM
from tests.e2e.cluster import wait_until

CLOCK = """\
import os, signal, sys, time

def stop(*_):
    if os.path.exists("hold.tmp"):
        os.remove("hold.tmp")
        os.mkfifo("gate")
        open("gate").read()  # until the test has seen the successor wait
        os.remove("gate")
    print("EVENT", time.time(), "end", flush=True)
    sys.exit()

signal.signal(signal.SIGTERM, stop)
print("EVENT", time.time(), "start", flush=True)
signal.pause()
"""


def test_a_clock_never_runs_twice(mesh, node, tmp_path):
    def deploy(place, more=""):
        text = "name: clock\nkind: worker\ncommand: exec python3 clock.py\nstop: {grace: 2m}\n"
        (tmp_path / "app.yaml").write_text(f"{text}constraints: {{place: {place}}}\n{more}")
        return "deploy", str(tmp_path)

    def events():
        lines = [line["text"].split() for line in node.client.lines("GET", "/v1/apps/clock/logs")]
        timed = sorted((float(words[1]), words[2]) for words in lines if words[:1] == ["EVENT"])
        return [event for _, event in timed]

    def placed(asked):
        return asked.client.get("/v1/apps/clock")["placed"]

    def replace_slowly(*words):
        """Keep the old replica from ending until every node knows that it has lost its assignment."""
        [old] = placed(node)
        work = next(each.home for each in mesh.nodes if each.name == old["node"]) / "apps" / old["id"] / "work"
        (work / "hold.tmp").touch()
        with node.begin(*words) as command:
            wait_until("the old replica is stopping", (work / "gate").exists)
            with (work / "gate").open("w"):
                mesh.wait_applied()
                details = [[each["detail"] for each in placed(asked)] for asked in mesh.nodes]
            errors = command.communicate()[1]
        assert command.returncode == 0, errors
        assert [WAITING_FOR_ROOM] in details, details
        return errors

    for each in mesh.nodes:
        node.client.post(f"/v1/nodes/{each.name}/labels", {"labels": [f"place={each.name}"]})
    (tmp_path / "clock.py").write_text(CLOCK)
    assert node.run(*deploy("n2")).status == 0
    wait_until("the first run has logged", events)
    assert "no node had room" not in replace_slowly(*deploy("n3"))
    wait_until("the second run has logged", lambda: len(events()) >= 3)
    replace_slowly("apps", "restart", "clock")
    assert node.run(*deploy("n3", "build: exit 1")).status == 1
    wait_until("every run has logged", lambda: len(events()) >= 5)
    assert events() == ["start", "end", "start", "end", "start"]

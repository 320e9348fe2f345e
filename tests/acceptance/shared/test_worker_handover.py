"""A worker with one replica has ended before its successor starts, on the same node or on another."""

from __future__ import annotations

from tests.e2e.cluster import wait_until

CLOCK = """\
import signal, sys, time

def stop(*_):
    time.sleep(2)  # a successor that does not wait would start meanwhile
    print("EVENT", time.time(), "end", flush=True)
    sys.exit()

signal.signal(signal.SIGTERM, stop)
print("EVENT", time.time(), "start", flush=True)
signal.pause()
"""


def test_a_clock_never_runs_twice(mesh, node, tmp_path):
    def deploy(place, more=""):
        text = f"name: clock\nkind: worker\ncommand: exec python3 clock.py\nconstraints: {{place: {place}}}\n{more}"
        (tmp_path / "app.yaml").write_text(text)
        return node.run("deploy", str(tmp_path))

    def events():
        lines = [line["text"].split() for line in node.client.lines("GET", "/v1/apps/clock/logs")]
        timed = sorted((float(words[1]), words[2]) for words in lines if words[:1] == ["EVENT"])
        return [event for _, event in timed]

    for each in mesh.nodes:
        node.client.post(f"/v1/nodes/{each.name}/labels", {"labels": [f"place={each.name}"]})
    (tmp_path / "clock.py").write_text(CLOCK)
    assert deploy("n2").status == 0
    moved = deploy("n3")
    assert moved.status == 0 and "no node had room" not in moved.err, moved.err
    assert node.run("apps", "restart", "clock").status == 0
    assert deploy("n3", "build: exit 1").status == 1
    wait_until("every run has logged", lambda: len(events()) >= 5)
    assert events() == ["start", "end", "start", "end", "start"]

"""An owner's year in an hour: the outage of each event for each kind of app, and the availability that follows.

The mesh is that of tests/e2e/reference/lan.py at default settings, with a floating address. Each machine has its own
network, ext4 disk, sshd and installed wheel. `--only` chooses among the programs; Radicale is always one of them. Three
more apps have a replica on each node: one has no data, and two write to the built-in SQL, PostgreSQL and a bucket.

Each app has a client that knows only its name. It sends a request each second over a new connection and retries none. A
second is an outage if its request fails or takes over 2 s. A program's request loads a page; its client also signs in
and writes before each event, every two minutes, and at the end of a machine's absence. If that last write fails, the
whole absence is an outage. An event lasts until the mesh is healthy, and a kind's outage is that of its worst app.

`--event NAME` selects events, and is repeatable: quiet, renewal, reboots, power-cut, blackout, cable, full-disk,
catalog-update, upgrade, dead-server. A backup always follows. An event of one machine hits the one with the most kinds
of apps, which first gets the floating address and PostgreSQL's primary. `--count` is the seconds that it stays away.
`bench.year.outages` states the year, in which machines stay away for longer.

At the end every acknowledged write is read, in the mesh and in its last incremental backup, restored on three other
machines. One write to each store follows that backup, and the checker must miss it there. The figures, requests and
logs are saved in `.soak/year/` after each event. If an event fails, the run goes on, and ends as aborted. There is no
peer.
"""

from __future__ import annotations

from bench.harness import Claim
from bench.year.run import FULL_AWAY_S, measure
from tests.e2e.reference import PROGRAMS

CLAIM = Claim("year", __doc__ or "", measure, smoke=60, full=FULL_AWAY_S, parts=PROGRAMS)

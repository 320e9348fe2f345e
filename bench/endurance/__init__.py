"""Claim: a mesh that runs every kind of workload loses no acknowledged write in an hour of faults.

Three always-on nodes (one behind NAT), a part-time node and a hosted one run in network namespaces. Clients write to
whole and sharded tables, PostgreSQL, S3, the cluster state, a Django app, and Redis in a container with a volume.
Meanwhile cron jobs, deploys and scheduled backups run. Kills, power cuts, pauses, partitions and full disks follow
each other in a seeded order, and every fourth round has two at once. The mesh must recover from each without help.

Each read is checked against the clients' history, and at the end so is every store through every node. The last backup
is then restored on another machine and checked. Finally, a loss is planted in each restored store, which the checker
must notice. `--count` is the number of minutes. The logs and every request are kept in `.soak/endurance/`. There is no
peer.

The part `hosted` takes the hosted node of an idle mesh away for 5 s, and times its return.
"""

from __future__ import annotations

from bench.endurance.run import measure
from bench.harness import Claim

CLAIM = Claim("endurance", __doc__ or "", measure, smoke=3, full=60, parts=("faults", "hosted"))

"""Index groups: the Raft groups that replicate the file store's object index, alongside the cluster-state group.

They are created through the cluster state, get their voters from the storage layout, and sleep while idle.
`consensus.groups.service` runs all of them on a node, and `consensus.groups.hosted` reads from and proposes to one.
"""

SLOTS = range(1, 17)
"""The slot numbers available to index groups; the cluster-state group is 0."""

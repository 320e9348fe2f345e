"""Data placement: maps each key to a partition, and each partition to nodes.

`consensus.layout.table.partition_of` finds a key's partition, `consensus.layout.table.Layout` lists its current and
incoming replicas, and `consensus.layout.change.next_layout` computes the next table.

All values are frozen and all functions pure. The table is part of the cluster state, and only the leader proposes a new
one. This package never reads or copies the data itself.
"""

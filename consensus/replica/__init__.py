"""One node's replica of a Raft group, and the host that drives all replicas."""

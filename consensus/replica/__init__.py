"""One node's replica of a Raft group, and the loop that performs network and disk I/O for all of the node's groups."""

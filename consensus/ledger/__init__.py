"""The ledger: the Raft group that replicates the cluster state, such as members, apps and credentials.

It also selects the voters, and recovers from a lost quorum.
"""

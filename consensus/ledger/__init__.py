"""The ledger: the Raft group that replicates the cluster state, such as members, apps and credentials."""

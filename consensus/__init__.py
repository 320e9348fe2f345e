"""Consensus: Raft, its on-disk log, and the replicated cluster state (the ledger).

Entry points: `consensus.raft.raft.Raft` (the algorithm), `consensus.replica.host.Host` (runs all groups over one shared
log), `consensus.ledger.ledger.Ledger` (propose, read, watch) and `consensus.ledger.ledger_state.LedgerState` (the
applied cluster state).

This package must know nothing about apps, buckets or tables beyond the records that it stores for them. It never acts
on gossip directly: only the elected leader turns an observation into a log entry.
"""

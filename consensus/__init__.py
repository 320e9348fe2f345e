"""What the mesh agrees on: Raft, its log on disk, and the ledger.

Entry classes: `raft.raft.Raft` (the machine), `replica.host.Host` (drives groups over one log), `ledger.ledger.Ledger`
(propose, read, watch), `ledger.ledger_state.LedgerState` (what an applied log means).

It must never know what an app, a bucket or a table is beyond the records it stores for them, and it never acts on
gossip by itself: only the elected leader's duties turn an observation into an entry.

Folders:
    raft/       The Raft algorithm, as an I/O-free state machine
    log/        The Raft log and snapshots on disk
    replica/    One node's replica of a Raft group, and the host that drives all replicas
    proposals/  Proposing entries, forwarding them to the leader, and linearizable reads
    ledger/     The cluster state: members, apps and credentials, and how entries change them
    fsm/        Sub-state-machines stored in SQLite, with their checkpoints and copies
    groups/     Additional Raft groups and their membership
    layout/     The hash ring that assigns slots to nodes
"""

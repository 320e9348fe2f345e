"""The Raft groups beside the ledger: founded in it, placed by the ring, asleep while nobody needs them.

Machines: `directory` (which there are), `state` (what a log amounts to), `sleeping` (a group without timers),
`liveness` (who lives, by node and not by group), `placement` (who should vote) and `steward` (the leader's way there).
Shells: `service` (all of them on one node), `hosted` (one of them), `calls`, `recovery`.
"""

"""The Raft algorithm: one replica of one group, as an I/O-free state machine.

The entry point is `consensus.raft.raft.Raft`. Inputs change its state, and `take_output()` returns what to persist,
send, apply and report. `consensus.raft.outputs.Output` lists the driver's obligations in order, and
`consensus.raft.config.RaftConfig` explains the settings.

The package reads no clock, disk or random source of its own. It knows nothing about addresses or the contents of the
cluster state, and never forgets a vote within its term.

Source: Ongaro's thesis "Consensus: Bridging Theory and Practice" (2014), cited by section where each rule is used.
"""

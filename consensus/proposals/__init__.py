"""Proposing entries exactly once, forwarding them to the leader, and linearizable reads."""

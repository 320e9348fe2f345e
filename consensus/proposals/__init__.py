"""Proposing entries, forwarding them to the leader, and linearizable reads."""

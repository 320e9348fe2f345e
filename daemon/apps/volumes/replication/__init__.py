"""Replicated volumes on a node: its members, their streams, and the leader's loop."""

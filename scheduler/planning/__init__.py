"""Placement and rollout decisions, made by the leader without I/O."""

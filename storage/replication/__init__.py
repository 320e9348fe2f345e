"""Placing, replicating and fetching chunks across nodes."""

"""Runs the snapshots, moves and restores of this node's volumes, serves their repositories, and checks requests."""

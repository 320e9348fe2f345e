"""Runs the snapshots, moves and restores of the volumes on this node."""

"""Volumes: folders that outlive an app's replicas, with their snapshots and moves.

This package gives volumes to runs, and takes a node's steps in a move. `daemon.apps.volumes` drives them.
"""

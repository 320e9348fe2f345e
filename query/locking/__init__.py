"""Locks across the mesh: the database's process at the leader is their keeper, and the others ask it.

The locks themselves are in `execution/locks.py`; what is said travels by `daemon/sql/lock_tunnels.py`. See
docs/design/sql.md.
"""

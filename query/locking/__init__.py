"""Cluster-wide SQL locks. The leader's SQL process is the lock manager, and the other nodes are its clients.

The lock table is in `query.execution.concurrency.locks`, and `daemon/sql/lock_tunnels.py` carries the messages. See
docs/design/sql.md.
"""

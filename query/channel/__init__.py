"""What lies between the daemon and the process that has the SQL sessions: messages over a socket, and a lifeline.

`line.Line` is either end; `node_access.NodeAccess` is the node as the sessions have it. The daemon's side of the calls
is `daemon/sql/session_calls.py`. Nothing here knows a statement.
"""

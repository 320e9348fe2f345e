"""Communication between the daemon and the SQL process: messages over a socket, and a pipe that signals exit.

`query.channel.endpoint.NodeChannel` is one end of the socket. Sessions call the daemon through
`query.channel.node_access.NodeAccess`, and `daemon/sql/session_calls.py` serves those calls. The package does not
interpret SQL.
"""

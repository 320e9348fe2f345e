"""The HTTP reverse proxy for apps. It listens on its own port on every node, and routes by app name.

`scheduler.ingress.routes` derives the ready replicas from the cluster state and gossip, and `scheduler.ingress.balance`
chooses one; neither does I/O. `scheduler.ingress.ingress.Ingress` relays, retries and records the requests.

This package must never use another node's address. It identifies a remote replica by id, and the replica's own node
opens the connection.
"""

"""The lowest layer: node identity and communication between nodes.

The entry points are `mesh.security.identity.Identity` (the node's key), `mesh.peers.peers.Peers` (the links, which are
multiplexed TLS connections to other members) and `mesh.rpc.server.RpcServer` (the RPC handlers). All packages also use
`mesh.versioned` for serialization, `mesh.errors` for exceptions and `mesh.machine` for the interface of protocol state
machines. `mesh.loop` supports the event loop, and `mesh.http` is the HTTP/1.1 and WebSocket engine.

This package must not depend on anything that its links carry, such as gossip, the cluster state or apps.
"""

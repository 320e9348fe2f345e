"""The node's process: its settings, membership, features and HTTP API.

`daemon.startup.supervisor.run_node` runs a node. The folders form layers, which docs/design/architecture.md describes.
"""

"""This node's membership of the mesh: joining, boot registration, fencing, views of other members, and shutdown.

A boot is one run of a node. Each boot is registered in the cluster state, so that a cloned or rolled-back state
directory is detected; see `daemon.cluster.fencing`. Features reach the cluster through `daemon.cluster.core.NodeCore`.
"""

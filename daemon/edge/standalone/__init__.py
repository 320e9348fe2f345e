"""Standalone nodes: hosted nodes that start their apps from a remote's bucket, with no trusted node online.

A keeper of the remote writes the node's folder (`publisher`), and the node reads it (`reader`). Only a mesh that has
such a node, and a node that is one, import these modules.
"""

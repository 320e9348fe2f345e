"""Nodes at the edge of the mesh: public gateways, untrusted nodes, and hosted nodes that sleep."""

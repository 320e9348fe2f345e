"""A gateway: a node with a public URL, whose ingress port accepts links and serves the mesh's public apps."""

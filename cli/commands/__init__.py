"""Commands for nodes, apps and the mesh, one module each."""

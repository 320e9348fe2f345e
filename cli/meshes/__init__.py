"""Sign-ins at remote meshes, which the CLI remembers by name, and the client that moves between their nodes."""

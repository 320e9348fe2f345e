"""Sign-ins at remote meshes, which the CLI remembers by name."""

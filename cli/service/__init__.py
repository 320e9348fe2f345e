"""`freecloud service`: run this node as a systemd service."""

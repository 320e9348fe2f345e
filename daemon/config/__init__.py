"""A node's settings, limits, listening sockets, API certificates and state directory."""

"""Remote calls and tunnels over links."""

"""This node's membership: founding, joining, fencing, recovery and shutdown."""

"""Runs the state machines of a replicated volume's members on doubles of disks, streams and the cluster state."""

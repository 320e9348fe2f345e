"""Reporting the load of autoscaled apps to the leader, and running the autoscaler there."""

"""Derives the events of `freecloud events` from changes of the cluster state and of replicas."""

"""Chooses each app's number of replicas from its requests, CPU use and memory use. No I/O."""

"""Volumes: folders that outlive an app's replicas, with their snapshots and moves."""

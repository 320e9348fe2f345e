"""Metrics of nodes, apps and replicas: their collection, their history and the Prometheus endpoint."""

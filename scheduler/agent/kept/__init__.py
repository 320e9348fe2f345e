"""Keeps what replicas write outside their volumes: across restarts, and for seven days after their release has gone."""

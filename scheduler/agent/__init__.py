"""The node agent, which runs and health-checks the replicas assigned to this node."""

"""The leader's planner for replica sets: the managed PostgreSQL server, and the stores of replicated volumes."""

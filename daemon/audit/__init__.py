"""The audit log: who changed what through the API. Every trusted node stores all of it."""

"""Clients of outside storage services. They block, so a child process runs them."""

"""The routes for user accounts and their sessions."""

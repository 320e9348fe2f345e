"""The routes for users, their sessions, signing in with a password, and the caller's own account."""

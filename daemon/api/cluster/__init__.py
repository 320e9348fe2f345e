"""The routes for status, members, links, recovery and shutdown."""

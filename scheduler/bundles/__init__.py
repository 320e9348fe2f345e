"""App source archives and their transfer between nodes."""

"""Row and table locks, deadlock detection, and restarts after concurrent writes."""

"""Execute short reads, writes and commits without yielding to the event loop."""

"""One authenticated connection between two nodes: framing, multiplexing and bulk transfers."""

"""The event loop: clocks, threads, polling and the driver of state machines."""

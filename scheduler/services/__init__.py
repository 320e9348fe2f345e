"""Private services: TCP connections to an app's `port` from other apps, published ports and `freecloud proxy`."""

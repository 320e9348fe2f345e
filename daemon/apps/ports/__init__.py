"""Published ports: TCP ports of the trusted nodes that lead to an app."""

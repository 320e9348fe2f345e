"""Installing an app's dependencies and running its build command, once per release and node, and their caches."""

"""Routes that deploy from a Git repository, follow a branch, and store credentials."""

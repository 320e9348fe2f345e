"""The asynchronous client. `make docs` generates `freecloud._sync` from these modules."""

"""`freecloud volumes`: the folders of apps that outlive their replicas."""

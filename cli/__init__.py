"""The `freecloud` command: options, one client call, one rendering. It knows the daemon only by its API.

Folders:
    commands/  Commands for nodes, apps and the mesh, one module each
    storage/   The `freecloud storage` commands
    db/        The `freecloud db` commands
    demo/      The `freecloud demo` command
    project/   The local project: its manifest, the files to deploy, and `.env` files
    git/       The ignore rules that `freecloud deploy` follows
"""

"""`freecloud nodes add --ssh`: install this version on another machine and join it to the mesh.

`command` runs the steps, `connection` holds the SSH session, and `wheels` packs what is installed here. The modules of
`cli.ssh.remote` are sent through the session and run on the other machine.
"""

"""`freecloud upgrade`: move the nodes of a mesh to another version, one at a time, or return them all.

`source` reads the clone or wheel, `machines` holds a session with each machine, `installing` builds the new environment
there, and `rollout` switches and watches the nodes. The code that runs on the machines is in `cli.ssh.remote`.
"""

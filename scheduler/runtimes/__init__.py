"""Starting, sandboxing and stopping app processes.

`scheduler.runtimes.runtime.Runtime` is the interface. `scheduler.runtimes.process.ProcessRuntime` implements it by
running a sandboxed command under a shim, a small supervisor process. A runtime knows nothing about the cluster state,
other nodes or restarts.

`shim.py`, `shim_run.py` and their imports run in a separate process with only the standard library. So does
`confine.py`, which also runs inside sandboxes.
"""

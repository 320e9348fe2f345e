"""The paths and requests that the daemon and the launcher agree on."""

STATE = "/container"
"""A tmpfs that only the launcher and runc see. It holds config.json, and so the container's environment."""

ROOTFS = f"{STATE}/root"
HELD_CALLS = f"{STATE}/seccomp.sock"
CONTAINER_ETC = "/container-etc"
MOUNTS = "/mounts"
LAYERS = "/l"
WORK = "/container-work"
CGROUPS = "/cgroups"

SOCKET_NAME = "container.sock"
"""In the run's folder. A request starts with one byte, and so does the answer, which has descriptors."""

GET_SOCKETS, GET_TABLES, GET_NAMESPACES, WATCH_COMMAND = b"s", b"t", b"n", b"w"
SOCKETS_PER_ANSWER = 16

GET_UDP_TABLES, OPEN_FLOW, CLOSE_FLOW = b"T", b"u", b"x"
FLOW = "!4sHH"
"""Follows `OPEN_FLOW`, its answer and `CLOSE_FLOW`: a UDP client's address and port, and the container's port."""

MESSAGE_BYTES_MAX = 16

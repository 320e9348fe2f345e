"""The binary frames (header and body) between the daemon and the child that accesses an external storage bucket."""

from __future__ import annotations

import struct

HEAD = struct.Struct(">QBI")
"""The request's number, the operation or the status, and the length of the body."""

PUT, GET, DELETE, LIST = range(4)
"""The body of a request is the chunk's name, and for `PUT` its content after that."""

IN_FOLDER, FOLDER_BYTES = 0x80, 16
"""With this bit in the operation, the object is a standalone node's, and the body starts with the folder's name."""

DONE, MISSING, FAILED, PAGE = range(4)
"""`FAILED` has an error in JSON. `PAGE` has `LISTED` records, and more frames follow it."""

LISTED = struct.Struct(">32sI")
BODY_BYTES_MAX = 2 * 1024 * 1024

REQUESTS_MAX = 8
"""In flight: four of the background work, and the rest for readers."""

"""With this folder in its PYTHONPATH a daemon throws away within seconds what it would keep for an hour.

No setting does that, for it is safe only where no word between nodes is late by seconds.
"""

import sys

if "daemon" in sys.orig_argv:
    from storage.index import index_old_copies
    from storage.maintenance import repair
    from storage.objects import uploads

    repair.SWEEP_EVERY_S, repair.KEPT_S, repair.KNOWN_S = 1.0, 2.0, 3.0
    uploads.LATE_S, uploads.RETRY_S = 1.0, 0.2
    index_old_copies.SPARE_BYTES = 0

"""Keeps an app with a shared folder from making setuid and setgid files, which would give away their owner's rights.

`nosuid` on the app's mount does not help, because the machine's own mount honors the bits. So seccomp refuses every
call that could set them. It cannot see paths, so the rule covers all of the app's files. `chmod` goes to
`setgid_folders.py`, which allows it for folders. No I/O.
"""

from __future__ import annotations

TYPE_CHECKING = False  # the launcher imports this module, and `typing` is large
if TYPE_CHECKING:
    from typing import Any

SET_UID, SET_GID = 0o4000, 0o2000
O_CREAT, O_TMPFILE = 0o100, 0o20000000
EPERM, ENOSYS = 1, 38

CALLS: dict[str, tuple[int | None, int, int | None, int | None]] = {
    "chmod": (None, 1, 90, None),
    "fchmod": (None, 1, 91, 52),
    "fchmodat": (None, 2, 268, 53),
    "fchmodat2": (None, 2, 452, 452),
    "creat": (None, 1, 85, None),
    "mknod": (None, 1, 133, None),
    "mknodat": (None, 2, 259, 33),
    "open": (1, 2, 2, None),
    "openat": (2, 3, 257, 56),
}
"""The argument with the flags of `open`, the argument with the mode, and the numbers on x86_64 and aarch64."""

OPAQUE = {"openat2": 437, "io_uring_setup": 425}
"""Their modes are in memory, where seccomp cannot read them. They seem to be missing, so programs fall back."""

OWNER_CHANGES = {"chown": 1, "lchown": 1, "fchown": 1, "fchownat": 2}
"""The argument with the new owner."""


def mode_changes(machine: str) -> list[tuple[str, int, int]]:
    """Return each call of the `chmod` family with its number, and the argument with the mode."""
    numbered = ((name, row[2 if machine == "x86_64" else 3], row[1]) for name, row in CALLS.items())
    return [(name, number, mode) for name, number, mode in numbered if number is not None and "chmod" in name]


def narrowed_profile(profile: dict[str, Any], listener: str) -> dict[str, Any]:
    """Return a container's seccomp profile with the rule. Its default action must be ENOSYS.

    Args:
        listener: The unix socket to which runc sends the descriptor for the held calls.
    """
    rules = [rule | {"names": sorted({*rule["names"]} - {*CALLS, *OPAQUE})} for rule in profile["syscalls"]]

    def add(name: str, error: int, *conditions: tuple[int, int, int]) -> None:
        args = [{"index": at, "op": "SCMP_CMP_MASKED_EQ", "value": mask, "valueTwo": to} for at, mask, to in conditions]
        action = {"action": "SCMP_ACT_ERRNO", "errnoRet": error} if error else {"action": "SCMP_ACT_ALLOW"}
        is_held = error and "chmod" in name
        rules.append({"names": [name], "args": args} | ({"action": "SCMP_ACT_NOTIFY"} if is_held else action))

    for name, (flags, mode, *_) in CALLS.items():
        add(name, 0, (mode, SET_UID | SET_GID, 0))
        if flags is not None:
            add(name, 0, (flags, O_CREAT | O_TMPFILE, 0))
        for bit in (SET_UID, SET_GID):
            if flags is None:
                add(name, EPERM, (mode, bit, bit))
            else:
                for flag in (O_CREAT, O_TMPFILE):
                    add(name, EPERM, (flags, flag, flag), (mode, bit, bit))
    return profile | {"syscalls": [rule for rule in rules if rule["names"]], "listenerPath": listener}


def without_chown_to(profile: dict[str, Any], uid: int) -> dict[str, Any]:
    """Return a container's seccomp profile in which no file can be given to one user."""
    rules = [rule | {"names": sorted({*rule["names"]} - {*OWNER_CHANGES})} for rule in profile["syscalls"]]
    refusal: dict[str, Any] = {"action": "SCMP_ACT_ERRNO", "errnoRet": EPERM}
    for name, at in OWNER_CHANGES.items():
        for test, action in (("NE", {"action": "SCMP_ACT_ALLOW"}), ("EQ", refusal)):
            rules.append({"names": [name], "args": [{"index": at, "op": f"SCMP_CMP_{test}", "value": uid}], **action})
    return profile | {"syscalls": [rule for rule in rules if rule["names"]]}


def filter_steps(
    machine: str, architecture: int, *, has_shim: bool = False, for_bubblewrap: bool = False
) -> list[tuple[int, int, int, int]]:
    """Return the rule as BPF steps, in the form of `confine.filter_program`.

    Args:
        has_shim: Hold `chmod` for the listener of the filter that `confine.py` adds. Without one, the call fails.
        for_bubblewrap: Allow `openat2`, which bubblewrap needs from 0.12 on. `confine.py` then hides it from the app.
    """
    load, equal, at_least, any_bit, give = 0x20, 0x15, 0x35, 0x45, 0x06
    allow, kill, deny, absent = 0x7FFF0000, 0x80000000, 0x50000 | EPERM, 0x50000 | ENOSYS
    steps = [(load, 0, 0, 4), (equal, 1, 0, architecture), (give, 0, 0, kill), (load, 0, 0, 0)]
    steps += [(at_least, 0, 1, 0x40000000), (give, 0, 0, deny)]  # the x32 table has other numbers
    for name, opaque in OPAQUE.items():
        if name != "openat2" or not for_bubblewrap:
            steps += [(equal, 0, 1, opaque), (give, 0, 0, absent)]
    for name, (flags, mode, on_x86, on_arm) in CALLS.items():
        action = 0x7FC00000 if has_shim and "chmod" in name else deny
        if (number := on_x86 if machine == "x86_64" else on_arm) is not None:
            test = [] if flags is None else [(load, 0, 0, 16 + 8 * flags), (any_bit, 0, 3, O_CREAT | O_TMPFILE)]
            test += [(load, 0, 0, 16 + 8 * mode), (any_bit, 0, 1, SET_UID | SET_GID), (give, 0, 0, action)]
            steps += [(equal, 0, len(test) + 1, number), *test, (give, 0, 0, allow)]
    return [*steps, (give, 0, 0, allow)]

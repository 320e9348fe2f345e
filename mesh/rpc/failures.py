"""Converts an RPC handler's exceptions to errors for its local or remote caller."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing

import trio

from mesh.errors import FailedError, FreecloudError


def sole_error(error: BaseException) -> FreecloudError:
    """Reduce a handler's exception or exception group to one `FreecloudError` for the caller.

    An OSError, such as a full disk, becomes a `FailedError`. Any other exception is a bug and is raised again.
    """
    leaves = [_wrap_os_error(leaf) for leaf in leaves_of(error)]
    errors = [leaf for leaf in leaves if isinstance(leaf, FreecloudError)]
    others = [leaf for leaf in leaves if not isinstance(leaf, FreecloudError)]
    if not others:
        return errors[0]
    if all(isinstance(leaf, trio.Cancelled) for leaf in others):
        # The handler was cancelled while it was failing, so no caller is waiting for the error.
        raise others[0]
    raise error


async def translate_errors[ResponseT](responses: AsyncGenerator[ResponseT]) -> AsyncGenerator[ResponseT]:
    """Yield the responses of a streaming RPC that this node makes to itself.

    The handler's exceptions are converted to the errors that a caller on another node would receive.
    """
    async with aclosing(responses):
        try:
            async for response in responses:
                yield response
        except (OSError, BaseExceptionGroup) as error:
            raise sole_error(error) from error


def leaves_of(error: BaseException) -> list[BaseException]:
    """Flatten nested exception groups into a list. A plain exception gives a list of one."""
    if not isinstance(error, BaseExceptionGroup):
        return [error]
    return [leaf for each in error.exceptions for leaf in leaves_of(each)]


def _wrap_os_error(leaf: BaseException) -> BaseException:
    if not isinstance(leaf, OSError):
        return leaf
    return FailedError("operating system error on the remote node", why=leaf.strerror or str(leaf))

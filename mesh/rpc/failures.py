"""What becomes of a handler's failure: an error that its caller, here or elsewhere, is told."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TypeVar

import trio

from mesh.errors import FailedError, FreecloudError

AnswerT = TypeVar("AnswerT")


def sole_error(error: BaseException) -> FreecloudError:
    """What a caller is told of a handler's failure: the error of the tree that a nursery wrapped, or what this machine
    refused, such as a file on a full disk. Anything else is a bug and goes on."""
    leaves = [_of_the_tree(leaf) for leaf in leaves_of(error)]
    errors = [leaf for leaf in leaves if isinstance(leaf, FreecloudError)]
    others = [leaf for leaf in leaves if not isinstance(leaf, FreecloudError)]
    if not others:
        return errors[0]
    if all(isinstance(leaf, trio.Cancelled) for leaf in others):
        # The handler was cancelled from outside while it was failing; nobody waits for its error any more.
        raise others[0]
    raise error


async def told(answers: AsyncGenerator[AnswerT, None]) -> AsyncGenerator[AnswerT, None]:
    """The same answers, and their end as a peer would hear of it."""
    async with aclosing(answers):
        try:
            async for answer in answers:
                yield answer
        except (OSError, BaseExceptionGroup) as error:
            raise sole_error(error) from error


def leaves_of(error: BaseException) -> list[BaseException]:
    """The errors that nurseries wrapped into this one; itself when it is no group."""
    if not isinstance(error, BaseExceptionGroup):
        return [error]
    return [leaf for each in error.exceptions for leaf in leaves_of(each)]


def _of_the_tree(leaf: BaseException) -> BaseException:
    if not isinstance(leaf, OSError):
        return leaf
    return FailedError("operating system error on the remote node", why=leaf.strerror or str(leaf))

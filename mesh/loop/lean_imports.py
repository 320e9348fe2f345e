"""Makes imported modules take less memory. Most of an idle node's memory is code.

Python gives each annotated function a second function, `__annotate__`, with a code object of its own, even under
`from __future__ import annotations`. Nothing in a node reads them, and they take 8 MB of a trusted one. They are freed
after each module, so that the next module reuses the memory; freeing them all at the end would only leave holes. The
annotations of classes stay, because the codec and the API's schemas are made from those.

The docstrings of modules and functions go too. `python -OO` would also remove assertions.

Imported by the shim: small modules only.
"""

from __future__ import annotations

import sys
from importlib import import_module, machinery

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Iterable
    from types import CodeType, FunctionType, ModuleType
    from typing import Any
else:
    from _types import CodeType, FunctionType

HAS_DOCSTRING = 0x4000000
"""`inspect.CO_HAS_DOCSTRING`: the first constant of a function's code is its docstring."""

LOAD_FIRST_CONSTANT = (lambda: "").__code__.co_code[2:4]
"""The instruction `LOAD_CONST 0`. Importing `opcode` for it would add 0.1 MB to each shim."""

UNUSED_COMPRESSORS = ("bz2", "lzma", "compression.zstd")
"""`shutil` loads these, with their C libraries, only to learn which formats `make_archive` can offer."""


def enable_lean_imports() -> None:
    """Free what is unused in the modules that are loaded, and in all that are imported later."""
    for module in list(sys.modules.values()):
        if type(module) is type(sys):  # cffi, for one, puts other objects there
            _trim(module)
    loaders = (
        (machinery.ExtensionFileLoader, machinery.EXTENSION_SUFFIXES),
        (_TrimmingLoader, machinery.SOURCE_SUFFIXES),
        (machinery.SourcelessFileLoader, machinery.BYTECODE_SUFFIXES),
    )
    sys.path_hooks.insert(0, machinery.FileFinder.path_hook(*loaders))
    sys.path_importer_cache.clear()


class _TrimmingLoader(machinery.SourceFileLoader):
    def get_code(self, fullname: str) -> CodeType | None:
        code = super().get_code(fullname)
        return code and _without_docstrings(code)

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _trim(module)


def _without_docstrings(code: CodeType) -> CodeType:
    """Remove the docstrings of functions. Replacing the code of a function later would make its calls slower."""
    constants = tuple([_without_docstrings(each) if type(each) is CodeType else each for each in code.co_consts])
    if code.co_flags & HAS_DOCSTRING and LOAD_FIRST_CONSTANT not in code.co_code:  # an equal literal would share it
        return code.replace(co_consts=(None, *constants[1:]), co_flags=code.co_flags & ~HAS_DOCSTRING)
    return code if constants == code.co_consts else code.replace(co_consts=constants)


def _trim(module: ModuleType) -> None:
    module.__doc__ = None
    _drop_annotations(vars(module).values(), module.__name__, "")


def _drop_annotations(members: Iterable[Any], module: str, scope: str) -> None:
    """Free the annotations of these functions, and of the methods of the classes that are defined in this scope."""
    for member in list(members):
        kind = type(member)  # `isinstance` would make a lazy proxy load its object
        if kind is FunctionType:
            member.__annotate__ = None
        elif kind is property:
            _drop_annotations((member.fget, member.fset), module, scope)
        elif kind is classmethod or kind is staticmethod:
            _drop_annotations([member.__func__], module, scope)
        elif issubclass(kind, type) and (member.__module__, member.__qualname__) == (module, scope + member.__name__):
            _drop_annotations(vars(member).values(), module, f"{member.__qualname__}.")


def import_shutil_alone() -> None:
    """Import `shutil` without the compressors, which saves 0.9 MB. Call it before importing trio."""
    hidden: dict[str, Any] = {name: None for name in UNUSED_COMPRESSORS if name not in sys.modules}
    sys.modules.update(hidden)  # None makes an import fail
    try:
        import_module("shutil")
    finally:
        for name in hidden:
            del sys.modules[name]

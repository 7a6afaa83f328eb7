"""Makes bulk imports faster.

Python runs its garbage collector after every few hundred new objects. Importing a broker or a protocol creates tens of
thousands, and hardly any is garbage, so collecting would only waste a tenth of the time.
"""

import _thread
import builtins
import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

_owns_collector = False
_importing = _thread.allocate_lock()
"""Keeps a second thread from using a module that `_import_with` has not finished."""


def own_the_collector() -> None:
    """Allow `loading` to disable the garbage collector. Only for processes that LogMQ owns."""
    global _owns_collector  # noqa: PLW0603
    _owns_collector = True


@contextmanager
def loading() -> Iterator[None]:
    """After `own_the_collector`: disable garbage collection in this block, and freeze what it has imported."""
    if not _owns_collector:
        yield
        return
    collects, module_count = gc.isenabled(), len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if len(sys.modules) > module_count:
            gc.freeze()  # or a collection of each generation would visit it all, and hold up the clients for 25 ms
        if collects:
            gc.enable()


def import_without_hypothesis(name: str) -> None:
    """Import a module while hiding Hypothesis from it. Other modules can still import Hypothesis."""

    def import_others(module_name: str, *arguments: Any) -> Any:
        if module_name.partition(".")[0] == "hypothesis":
            raise ModuleNotFoundError(name=module_name)
        return builtins.__import__(module_name, *arguments)

    _import_with(import_others, name)


def import_unfrozen(name: str) -> None:
    """Import a module that cannot work with freezegun's `datetime` class, if that is in place now.

    Only this module gets the real class, so the program's test sees no difference.
    """
    import datetime  # noqa: PLC0415

    real = next(one for one in datetime.datetime.__mro__ if one.__module__ == "datetime")

    def import_real(module_name: str, *arguments: Any) -> Any:
        module = builtins.__import__(module_name, *arguments)
        return SimpleNamespace(**{**vars(module), "datetime": real}) if module is datetime else module

    if real is not datetime.datetime:
        _import_with(import_real, name)


def _import_with(import_function: Callable[..., Any], name: str) -> None:
    """Import a module, unless it is loaded already, and let its import statements call `import_function`.

    Does nothing if there is no such module: it may be a private one that its library has renamed.
    """
    from importlib.util import find_spec, module_from_spec  # noqa: PLC0415

    with _importing:
        if name in sys.modules:
            return
        try:
            spec = find_spec(name)
        except ModuleNotFoundError:  # its package is missing, too
            return
        if spec is None or spec.loader is None:
            return
        module = sys.modules[name] = module_from_spec(spec)
        vars(module)["__builtins__"] = {**vars(builtins), "__import__": import_function}
        try:
            spec.loader.exec_module(module)
        except BaseException:  # such as Ctrl-C: the next attempt must not find half a module
            del sys.modules[name]
            raise

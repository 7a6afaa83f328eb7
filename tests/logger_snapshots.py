"""A plugin for pytest, which loops over all loggers before each phase of a test.

A broker's thread may create one just then, by importing a module, and the loop would raise RuntimeError.
"""

import logging


class _Loggers(dict):
    def values(self) -> list:
        return list(super().values())


def pytest_configure() -> None:
    logging.root.manager.loggerDict = _Loggers(logging.root.manager.loggerDict)

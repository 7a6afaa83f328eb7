"""Reading the results of `cProfile`."""


def is_python_function(entry) -> bool:
    """Even with `builtins=False`, a profile has the call that ends it, with a name in place of its code."""
    return not isinstance(entry.code, str)

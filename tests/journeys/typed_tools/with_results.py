"""Gives each handler of `tools` a declared result, so that results can be compared, too."""

import inspect
import typing

from pydantic import create_model


def returning_a_model(handler):
    """Return all arguments as a subclass of the declared model, which has a private field."""
    hints = _hints(handler)
    # A suffix, because a parameter may have the name of an attribute of `BaseModel`.
    fields = {f"{name}_value": (hint, ...) for name, hint in hints.items()}
    declared = create_model("Public", **fields)
    stored = create_model("Stored", __base__=declared, password_hash=(str, "secret"))

    def result(arguments):
        return stored(**{f"{name}_value": value for name, value in arguments.items()})

    return _returning(handler, declared, result)


def returning_a_value(handler):
    """Return the first argument, with the annotation of its parameter."""
    name, hint = next(iter(_hints(handler).items()))
    return _returning(handler, hint, lambda arguments: arguments[name])


VARIANTS = {"model": returning_a_model, "value": returning_a_value}


def _hints(handler):
    hints = typing.get_type_hints(handler, include_extras=True)
    return {name: hints.get(name, typing.Any) for name in inspect.signature(handler).parameters}


def _returning(handler, annotation, result):
    """Return a function with the parameters of the handler, and another result."""
    names = ", ".join(inspect.signature(handler).parameters)
    namespace = {**handler.__globals__, "result": result}
    exec(f"def function({names}): return result(dict(locals()))", namespace)
    function = namespace["function"]
    function.__defaults__ = handler.__defaults__
    function.__annotations__ = {**handler.__annotations__, "return": annotation}
    function.__name__ = handler.__name__
    return function

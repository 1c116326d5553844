"""Typed clients for the built-in functions, as the CLI and the controller use them. Pure.

Each function returns a `BuiltinRequest`. These modules aren't part of function images.
"""

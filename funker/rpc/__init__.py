"""Holds `relay`, whose module path is fixed: the CLI starts it in images of any release."""

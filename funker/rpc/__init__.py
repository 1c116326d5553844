"""Contains `relay`, whose module path must not change: the CLI runs it in images of any release."""

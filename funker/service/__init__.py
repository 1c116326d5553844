"""Code that the controller's processes share, mainly for serving built-in functions."""

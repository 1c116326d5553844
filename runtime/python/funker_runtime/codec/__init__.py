"""Decodes request bodies into arguments, and encodes results and errors."""

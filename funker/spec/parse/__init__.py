"""Parsers for the text of flags, labels and files."""

"""Selects the files that go into a build context."""

"""Checks and cleans up the files of the built-in registry, while the registry runs.

layout     reads the registry's files
collector  removes unused images

The reconciler runs this package as a program on the registry's node.
"""

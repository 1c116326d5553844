"""Checks and cleans up the files of the built-in registry, while the registry runs.

layout     reads the registry's files
collector  removes unused images
__main__   the program that the reconciler runs on the registry's node
"""

"""Copies the files of a volume, for backups, restores and moves on both backends.

packing    writes a directory as a stream of changes, which ends with its state at one instant
unpacking  applies such a stream to an empty directory, or replaces a volume's files with it
members    stores these streams in an archive, and finds them there

internals/backup-format.md specifies the stream. `packing` and `unpacking` import only the
standard library, because a swarm runs their source in the controller's image of any release.
"""

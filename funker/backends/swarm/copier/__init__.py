"""Copies data between nodes and this command, for moves, backups and restores.

client   starts the temporary services, and follows their progress
program  runs in those services
channel  the encrypted connection between two of them

`program` and `channel` run in the controller's image, which may be from any release, because a
backup precedes an upgrade. So `client` passes their source, with that of the modules they import.
"""

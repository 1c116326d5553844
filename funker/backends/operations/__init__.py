"""Lets one command at a time change a function, on any backend.

record   the operation record, and the rules for each kind of change
store    stores the records, and decides whether their holders are alive
locks    the records that the current command has locked, and the check before each write
manager  takes and releases records, and cleans up after interrupted commands
"""

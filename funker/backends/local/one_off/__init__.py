"""Commands that run once with a function's files and settings.

release_command runs a deploy's release command
leftovers       finds and removes what an interrupted deploy has left of that
exec_command    runs the command of `funker exec`
"""

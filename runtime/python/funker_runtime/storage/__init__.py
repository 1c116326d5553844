"""Where a function's data goes.

volumes         mounts volumes for processes without a container
home            keeps a stack's replica from loading on a node without its data
database_watch  notices databases that would be deleted with the replica
kept_copies     keeps such databases across the reloads of `funker dev`
"""

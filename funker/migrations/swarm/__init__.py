"""The steps for a swarm.

steps         the list of steps, and where the format number is stored
controller    the first release's keys and registry
functions     the labels of functions and secrets, and stored versions
volumes       the homes of volumes
components    the homes of the controller's own volumes
adopted       the replica counts of adopted services
saved_counts  the replica counts that unfinished changes have to restore
"""

"""Monitors and cleans up the places where a swarm stores images. The reconciler runs this.

monitor    the thread that schedules checks and cleanups, and keeps their findings
registry   checks and cleans up the built-in registry
node_jobs  runs a program of the controller's image on one node
"""

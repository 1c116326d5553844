"""Monitors and cleans up the places where a swarm stores images. The reconciler runs this.

monitor          the controller that schedules checks and cleanups, and keeps their findings
puller           the controller that pulls images on the nodes that lack them
registry_health  the controller that detects a registry that is down
registry         checks and cleans up the built-in registry's storage
node_jobs        runs a program of the controller's image on one node
error_log        logs the errors of periodic checks
"""

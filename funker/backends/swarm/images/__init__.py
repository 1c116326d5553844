"""Functions' images on a swarm: from the build, through the registry, to each node.

function_images     builds, finds and pushes images
image_renewal       gives an image the current runtime, also for rollbacks and restores
volume_images       images whose users can write to new volumes
image_distribution  pulls images on nodes in advance
node_exclusion      keeps functions off the nodes that can't get their images
pruning_job         removes unused images on all nodes
monitor             the controller that schedules checks and cleanups, and keeps their findings
puller              the controller that pulls images on the nodes that lack them
registry_health     the controller that detects a registry that is down
registry            checks and cleans up the built-in registry's storage
node_jobs           runs a program of the controller's image on one node
error_log           logs the errors of periodic checks
"""

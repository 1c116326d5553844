"""Backups of a swarm: Funker's services, configs, secrets, volumes and images.

exporter     writes a swarm to an archive
importer     recreates it on an unused swarm
swarm_state  the archive's description of a swarm, and which objects belong to it (pure)
relocation   adapts services and settings to the new swarm's nodes and images (pure)
selection    which volumes belong to a backup, and from which node (pure)
volumes      fills volumes on this node
image_files  saves and loads images that exist on this node only
"""

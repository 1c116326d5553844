"""`funker up` on a swarm.

command      reads the swarm, makes the plan, and applies or describes it
plan         decides what the controller becomes. Pure
host         checks the engine's host: rootless Docker, SELinux, a virtual machine
https_nodes  chooses the nodes that serve HTTPS. Pure
apply        carries out a plan
checks       tests ports, notification URLs and the backups' destination before a service changes
each_node    checks that each available node runs the anchor and the registry's proxy
proxy_update adds the options of `--traefik` to that service, and restores it on failure
proxy_files  reads the files of that service's file provider
kept_image   keeps `--image` from one `up` to the next
engine_bugs  warns of nodes whose engine can leave a task without its network. Pure
"""

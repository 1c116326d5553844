"""Adopted services on a swarm of two nodes, behind Traefik with its HTTP provider.

rig       the swarm, the controller, Traefik, a client, and services with Traefik's labels
wake_up   the first request to a sleeping service, beside `docker service scale`
idle      the CPU time that sleeping and idle services cost
stops     the requests that fail while tasks stop, beside Traefik alone

`benchmarks.rivals.adopted` measures the requests per second.
"""

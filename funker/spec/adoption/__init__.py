"""Adopted services: ordinary swarm services that Funker scales, with nothing of ours inside. Pure.

`service` describes a service, `settings` derives from that what Funker may do with it, and
`traefik` reads and copies its Traefik labels.
"""

"""Adopted services: ordinary swarm services that Funker scales, with nothing of ours inside. Pure.

service       describes a service, whether it is deployed or in a stack file
labels        parses the labels of one service
dependencies  finds which services need or call each other
traefik       reads Traefik's labels, and copies them for its HTTP provider
settings      decides from all of these what Funker may do with each service
"""

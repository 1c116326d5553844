"""Adopted services: ordinary swarm services that Funker scales, with nothing of ours inside. Pure.

service       describes a service, whether it is deployed or in a stack file
labels        parses the labels of one service
dependencies  finds which services need or call each other
traefik       reads Traefik's labels, and copies them for its HTTP provider
docker_check  reads Docker's health check
images        recognizes well-known software
record        what Funker stores about a service
finding       a limit on what Funker does with a service, and how to remove it
settings      decides from all of these what Funker may do with each service

For `funker adopt`, starting at `advice`:

inventory        the services to examine, with their images and memory
stack_variables  interpolates a stack file's variables, some of which may be unset
stack_syntax     normalizes and merges stack files
stack_file       turns the result into an inventory
roles            guesses which services are proxies, databases or workers
usage            finds which services use which, including likely uses
cautions         finds what sleep would lose
advice           proposes labels, and lets `settings` judge them
"""

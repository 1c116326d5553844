"""Adopted services on a swarm. Funker reads them, and changes only their replica count.

The one exception is a rollback that a service's owner has asked for.

reader    turns the Docker API's services and tasks into Funker's models
versions  reads whether a service's current version crashes, and what a rollback would restore
docker_checks  reads a service's health check
traefiks  describes Traefik's own services
listing   fetches them from the engine
inventory lists all services with their images and memory, for `funker adopt`
owners    scales and rolls back for their owners
leaving   follows services whose label was removed, until they run without Funker
fleet     observes and scales them, for the reconciler
inspector looks for data in their containers, with `container_check` and `container_data`'s rules
details   describes one for `funker inspect`
hand_back restores their counts, and withdraws their routes, for `funker down`
"""

"""Reads the Traefik labels of a swarm's services, and copies them for Traefik's HTTP provider.

`routing` and `provider` are the interface. Below them, `label_tree` parses labels, `service_labels`
interprets those of one service, and `index` resolves references between services. `route_copy`
copies routers, which `decoding` validates against `schema`. `obstacles` and `priorities` find out
what prevents that, and `rules` which requests a router matches.

`instances` reads the options of Traefik itself, and `running_config` what its API returns.
`protections` compares two copies of a service's routes, and `loading_page` judges middlewares.
"""

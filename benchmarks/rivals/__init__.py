"""Measures Funker beside what people would run instead, in alternating turns of one run.

function        Python functions over HTTP, beside Traefik with FastAPI and functions-framework
swarm_function  the empty function on a swarm, beside Traefik with FastAPI in containers
web_app         a web app on a swarm, beside Traefik
adopted         an adopted web app on a swarm, beside Traefik alone
jobs            background jobs and workflows, beside Celery, RQ, DBOS and Temporal
comparison      contenders, their turns and the targets
installed       the rivals' pinned versions, in a cache of their own
traefik         Traefik's configuration
containers      Traefik and wrk on a swarm
apps            the programs that the rivals run, and the clients of the job queues
results         the published turns of each group
chart           the SVG chart
table           the table for docs/benchmarks.md

Funker runs with its default settings, except for those that a row names. Every response and
result is checked, and a wrong one ends the run. `--only GROUP` measures one group. With
`--publish`, the other groups keep their published figures.
"""

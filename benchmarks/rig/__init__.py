"""The benchmark harness: starts the system under test, and removes everything after the run.

swarm       services, programs and a dedicated router, on the engine set in the environment
events      start and exit times of their containers
local       functions and programs as processes on this machine, with a dedicated controller
controller  the router's address and keys
load        calls by many concurrent callers, and their results
floors      minimal services that measure the engine's container start rate
processes   servers on this machine, and the CPU time of process trees
publishing  writes figures into docs/benchmarks.md
"""

from __future__ import annotations

from benchmarks.rig.swarm import Rig

__all__ = ["Rig"]

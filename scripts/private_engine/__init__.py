"""The lab: a private Docker engine for tests, controlled by `scripts/lab`.

Standard library only, because this package runs before the project is installed. The lab never
touches engines that were already on the machine: each of its engines has its own network namespace
and mount namespace. The lab records each resource before creating it, so that `down` can clean up
after a crash.
"""

"""The contract for runtimes in any language. internals/runtimes.md explains it."""

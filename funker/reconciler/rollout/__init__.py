"""Owns every rollout from its deploy to its end: canaries, watch periods and automatic rollbacks.

Each rollout has a stored record (`spec.rollout`), whose steps are in `deploy.rollout_steps`.

judge       decides from a record and an observation what becomes of a version (pure)
tracker     follows all rollouts, and decides what to store and which step to run (pure)
executor    stores records and runs steps, in threads
regression  compares the error rate of a new version with the previous one, for a hint (pure)
"""

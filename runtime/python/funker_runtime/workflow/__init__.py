"""Runs and replays durable workflows. internals/workflows.md describes the model.

replay          decides which outcome the handler sees next, and which steps may begin
effect_steps    converts between Funker's own effects and the steps that record them
patches         decides the answers of `funker.patched`
step_timeouts   decides whether the timeouts of steps fit into the rest of a call
run             one execution of a handler: talks to the job service, and suspends the job
child_waits     tells the job service which children a suspended handler waits for
flows           runs the logic of an operation in a thread or in a task
branches        whether the handler's threads can make progress
tasks           whether the handler's asyncio tasks can make progress
"""

"""The processes that run calls, for each `--isolation`.

workers                 what the front needs of each isolation (a type)
worker                  the process that runs the handler: loads it, runs one call, ends
worker_link             the messages between the front and a worker
worker_events           turns them into events for the replica

container_isolation     `container`, in the front: one worker, for the one call of the replica

process_isolation       `process`, in the front: a fresh worker for each call, many at once
zygote                  loads the handler once for all workers
fork_per_call           forks a worker for each call of a slot, and cleans up after the call
huge_pages              makes forks cheaper

no_isolation            `none`, in the front: one process for all calls
shared_process          what the front knows of that process and its calls
concurrent_calls        runs the calls: one by one, in threads, or in an event loop
output_by_call          tells which call printed what
shared_process_starter  starts the process, and each successor
process_replacement     decides when a successor takes over (pure)
crash_attribution       decides whether a call has caused a crash of the process (pure)
"""

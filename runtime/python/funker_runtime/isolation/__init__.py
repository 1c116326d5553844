"""The worker processes that run calls, for each `--isolation` mode.

base                    the interface between the main loop and an isolation mode
worker                  the process that loads the handler, runs one call and exits
worker_events           converts workers' messages and exits into events for the replica

container_isolation     `container`, main process side: one worker for the replica's only call

process_isolation       `process`, main process side: a fresh worker per call, many at once
zygote                  the ancestor of all workers, which may preload the handler
fork_per_call           forks a worker for each call of a slot, and cleans up after the call
rehearsal               imports and warms up in the zygote what each worker would need
huge_pages              makes forks cheaper with transparent huge pages

no_isolation            `none`, main process side: one shared process for all calls
shared_process          the main process's record of that process and its calls
concurrent_calls        runs the calls sequentially, in threads or in an event loop
call_batch              lets a sequential worker run waiting calls back to back
shared_process_starter  starts the shared process and its successors
recycling               decides when to replace the shared process (pure)
crash_attribution       decides whether a call caused the shared process to crash (pure)
"""

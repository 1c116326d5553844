"""The router's core: what becomes of calls, without sockets and without a clock. Pure.

`Router.on` takes an event (a message, a broken connection, the reconciler's catalogue, or just the
time) and returns the actions that follow. So `tests/simulation` lets thousands of routers, callers
and replicas live through bad networks in seconds.

A call comes from a caller, waits in its function's queue, goes to a replica, and is over when the
caller has acknowledged the outcome. The router keeps nothing on disk. It only notes in shared
memory which replica it gives each call to. When a router dies, callers send their calls to the next
router, and replicas tell it which calls they hold.

router             events in, actions out; how callers and replicas come and go
router_events      these events and actions
call_state         a call's phases, and the table of transitions between them: start here
open_calls         what the router knows of open and recently ended calls
deadlines          a single heap for all deadlines
scheduler          which waiting call is next, and which replica gets the call
circles            functions that wait for each other, and how their calls end in turn
early_refusals     which waiting calls can't start before their deadline
queue              the waiting calls of a function, and how much may wait
replicas           replicas with slots, and functions with replicas
load_failures      what happens when replicas can't load the handler
crash_history      a function's crashes, and when they are a crash loop
liveness           when a caller or replica counts as silent or lost
recovery           where a call of an earlier router may be
handouts           which replica has which call: a router's notes for the next router
takeover_decision  when a standby router takes over from the serving router
access             what the owner of a key may do
catalogue          the functions reported by the reconciler, and how callers name them
reported_facts     what has stopped in the jobs' processes
function_lookup    which function a caller means, and whether the caller may call the function
demand             how much a function is called: λ, S and R
call_log           the last calls of each function, with output
call_statistics    how many calls of a function failed, and how long they took
receipts           what the jobs process stores of calls: receipts, counts by minute, contents
handover           rows that the jobs process hasn't stored yet
long_polls         questions waiting for the next change
web_visits         slots of web servers, which gateways use themselves
fast_codec         reads and writes the headers of the most frequent messages
"""

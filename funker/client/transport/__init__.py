"""Transports that carry a call to a router or directly to a replica.

base                 the transport interface, and the base class of blocking transports
deadlines            the time that a call has left, for all transports
pool                 chooses the transport, and keeps those that a process shares
absent_router        decides which calls wait for an unavailable router
router_session       the state machine for calls through a router
threaded             runs that state machine in an I/O thread
event_loop           runs that state machine in an asyncio event loop
admission            limits how many calls start per event loop iteration
pending              matches outcomes to the callers that are waiting for them
direct_call          the state machine for a call without a router
direct               sockets and DNS lookups for that state machine
ticket_policy        decides which requests to the job service bypass the router, with a ticket
ticketed             connections to the job service for those requests
stream               the iterator that `funker.stream` returns
stream_reader        reads streamed results, with backpressure
async_stream_reader  the same for coroutines
upload               streams large request bodies, with backpressure
"""

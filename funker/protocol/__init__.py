"""The wire protocol between callers, routers and replicas, and its keys. Depends only on pyzmq.

messages          message types and their codec
errors            the exception class of each error code
hidden_errors     what anonymous callers learn of an error
status            router and function status, as sent in replies to queries
conditions        the one type for what is wrong with a function or the controller
upstreams         what routers and gateways know about adopted web services
call_record       the record of one call
framing           length-prefix framing for the chunks of a streamed result
flow_control      window-based flow control and retransmission for streams
arguments         parses call arguments from command lines, query strings and forms
values            the encoding of Python values: plain JSON, with its types beside it
type_parameter    the parameter of a content type that has these types
file_references   how a stored file stands in JSON, and the signatures of its URLs
attached          requests and results of built-in functions with a body of raw bytes
response          `funker.Response`: a result with an HTTP status and headers
call_ledger       a replica's admission checks and duplicate detection
retry_policy      per-function call policy, retries and exponential backoff
defaults          defaults and limits that several processes share
pause             whether the controller is paused
connection        a client's ZeroMQ connection to the router
bypass/           connections that bypass the router: leases and tickets
anchors/          queries to the controller's anchor on each node
channels          lets several peers share one connection
heartbeat         a client's heartbeat and liveness tracking of the router
home_check        whether a replica that mounts data may load on its node
router_discovery  finds the active router among several
dns               a minimal client for Docker's embedded DNS server
key_files         CURVE keys and their file format
key_permissions   which functions a key may call and serve
affinity          the ids by which sticky sessions refer to replicas
http_headers      HTTP headers that concern a single connection
http_tokens       bearer tokens derived from keys
debug_log         debug logging of state machine events and actions
"""

"""The process that speaks HTTP: every function has a URL, and each request becomes a call.

The gateway calls functions like any other caller, without access to the engine or a disk. Only
web servers get their requests from the gateway itself, in slots that the router hands out. The
router tells the gateway which functions exist, and checks the token of each request.

server               the process: its settings, its socket, its connection to the router
http_front           all connections of the process
client_connection    one of them: the order of its requests, how slow or large a client may be
request_reader       reads requests from bytes (pure)
answer_framing       writes answers as bytes (pure)
conversation         a request as a coroutine sees it
app                  answers requests: functions, jobs at `/async-function/`, and all other routes
addresses            finds the function that a request is for (pure)
client_address       tells functions who their client is (pure)
certificate_names    tells Caddy which host names may have a certificate
page_files           the files of the page that `funker open` opens
shared_answers       answers that serve several open pages
passed_headers       which headers functions and clients get (pure)
known_functions      what the gateway knows of the functions (pure)
function_list        keeps this knowledge up to date
request_to_call      turns a request into a call (pure)
outcome_to_response  turns the outcome into a response (pure)
response             a whole answer (pure)
own_answers          answers in a function's place: preflights, monitors, the last slash (pure)
below_prefix         keeps cookies and redirects below a function's path (pure)
cross_origin         lets pages of other sites call a function (pure)
streamed_answers     sends an answer on while the function still produces it
web_requests         requests that go straight to functions' web servers:
exchange             one such request and its answer
waking_page          waits in its place while the app starts
visitor_pages        what people see meanwhile, after errors, and to sign in (pure)
sign_in_api          `/.funker/`: signs people in to apps, and out
sessions             their cookie (pure)
visits               slots of web servers, from the router
server_connection    a connection to such a server
platform_calls       requests that ask the controller something
events_api           `/events/`: publishes events
openfaas_api         `/system/`: the API of OpenFaaS
mcp_api              `/mcp`: functions as tools for language models
tool_list            the tools of a token
tool_calls           their arguments and answers (pure)
openapi              `/openapi.json`: describes the HTTP API
metrics              `/metrics`: figures for Prometheus
tracing              spans for OpenTelemetry
"""

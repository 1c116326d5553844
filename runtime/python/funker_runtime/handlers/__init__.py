"""Runs handlers: from a call to the arguments, and from the result to the answer.

loader                  finds a handler by name
handler                 runs a Python function
body_to_arguments       the arguments in a body, by the function's parameters
annotations             which parameters are files or text
forms, multipart        forms, without and with files
streamed_body           reads a body while the caller still sends it
http                    `Request`, `Response`, and handlers with a `request`
answer_encoding         content type and bytes of an answer
streamed_answer         sends an answer while the handler makes it
broken_streams          lets a handler clean up when its call is stopped
error_report            message and traceback of an exception, for the caller
hooks                   `funker.after_fork`
subscribers             `funker.subscriber`
durable_steps           `funker.step`, `sleep` and `wait_for`
event_loop              the event loop shared by hooks and calls

program_handler         runs a program for each call
command                 parses the program's command, and finds the program
cgi                     reads status and headers from the output
companion_process       runs a handler in a process beside the worker:
http_server_handler       an HTTP server
server_visits             gateways that talk to that server themselves
server_door               lets them into a container
port_owner                whether the server or another program has the port
javascript_handler        Node.js, for one call
concurrent_javascript     Node.js, for many calls at once
"""

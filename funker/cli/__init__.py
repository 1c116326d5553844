"""The `funker` command-line interface.

Data goes to stdout and everything else to stderr. Modules import docker, pydantic and zmq lazily,
inside functions, so that `funker --help` starts quickly.

main              entry point: runs a command line, and handles errors and signals
command_tree      the table of commands, the global options and the parser
help              help pages, and suggestions for unknown commands and options
commands          one module per command or command group
views             terminal formatting of results, call trees and function status
session           selects and connects the backend
migrated          runs the migration of the stored data for `up`, `down` and `rebuild`
router_address    direct connections to a router (`--router`)
options           options shared by several commands
function_options  options generated from the table of function settings
given_values      warnings about repeated options, and flag names in errors
output            output formats, messages, prompts and progress
progress_bar      progress of long transfers
exit_codes        exit codes and error formatting
call_body         request bodies from arguments, and formatting of response bodies
call_files        uploads the files among arguments, and prints a result that is a file
call_history      queries for call records
lost_logs         restores the log lines of failed calls from those records
selection         resolves names and directories to functions and their settings
copy_prompt       asks what a copy gets of production, and writes its entry
environment_guard refuses a name of production while FUNKER_ENVIRONMENT is set
projects          finds the project and its deployed functions
deploying         sends the request of `deploy` and `update`, and prints its events
fleet_client      requests to the admin API with `--key`
sign_in           keys and codes that sign a browser in
certificate       reads and verifies the operator's TLS certificate
traefik_option    confirms and applies the changes of `up --traefik`
canaries          the canaries of the functions that a command changes
wake_progress     decides whether `funker wake` can return (pure)
author            the author and git commit of a deploy
examples          the example calls printed after a deploy
foreground        temporary functions for `run`, `dev` and `replay`
mcp_bridge        stdio-to-HTTP proxy for MCP clients
interleave        merges blocking iterators
"""

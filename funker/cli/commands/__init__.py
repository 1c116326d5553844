"""The commands of `funker`.

new             new: creates a function from a template
run, dev        run, dev: run a function from its source until the command exits
deploy          deploy: deploys a function or a project
rollback        versions, diff, rollback: version history
rebuild         rebuild: upgrades the runtime of deployed functions, without their sources
update          update: changes the settings of a function, without a build
project         config, init: the project file
adopt           adopt: advice on letting existing services sleep
import_stack    import: converts an OpenFaaS stack file
build           build, push: function images
call            call: a single call, or a load test
jobs            submit, map, publish, jobs: background jobs, events and workflow steps
replay          replay: runs a job's call again on this machine
functions       ls, inspect, rm: deployed functions
scaling         scale, restart, wake, sleep: set the number of replicas, or keep some awake
logs            logs: the output of functions
exec_command    exec: a one-off command with a function's image and settings
calls           calls: call history and traces
placement       nodes, volume: where replicas and their data are
open_dashboard  open: opens the dashboard or a web app in a browser
invite          invite: sign-in links for web apps
mcp             mcp: a key and client configuration for a language model
secret          secret: secrets for functions
keys            keys: API keys and their permissions
up              up, down: start and stop the controller
backup          backup, restore: encrypted archives of the whole state
"""

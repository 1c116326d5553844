"""The commands of `funker`.

new        creates a directory with a small working function
run, dev   run a function from its source, until the command ends
deploy     deploys functions
rollback   versions, diff, rollback
rebuild    renews the runtime of deployed functions, without their sources
project    config, init: a project's file
import_stack
           import: converts a stack file of OpenFaaS
build      build, push: images of functions
call       one call, or many
jobs       submit, publish, jobs: calls that run later
replay     runs a job's call again on this machine
functions  ls, inspect, rm
scale      sets the number of replicas
job_steps  jobs steps, jobs signal
logs       the output of functions
calls      the latest calls and their outcomes
nodes      the nodes and their replicas
open_page  open: the dashboard or a web app in a browser
invite     links with which colleagues sign in to web apps
mcp        a key for a language model, and the line for its client
secret     secrets for functions
keys       keys, and what they may call and serve
up         up, down: the controller
"""

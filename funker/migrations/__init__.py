"""Converts what earlier releases have stored. All other code reads only the current format.

An installation has one format number (`funker.backends.installation_format`). `funker up` and
`funker restore` run the steps that lead from the stored number to the current one.

migration        a step, and the order in which steps and the controller's update happen
local            the steps for a state directory
swarm            the steps for a swarm
defaults         the values that stored functions and versions have omitted
canaries         keeps the record of a canary whose label a step rewrites
project_secrets  gives all versions of a function the secrets that are live
job_store        the steps for the job store, which the job service runs when it opens one
"""

"""The implementation of `scripts/test`. Standard library only, except for the plugin.

plan             decides which pytest processes run, and what they need (pure)
execution        installs tools, starts engines, runs a plan, and prints the summary
leftovers        stops the local controllers and labs of an interrupted run
release          `scripts/test release`: runs jobs, and records their results
release_jobs     the jobs of the release tier (pure)
release_results  the stored result of each job, and their table
repetition       `scripts/test again`
other_user       `scripts/test --user`
reruns           `scripts/test --rerun`
flakes           decides which tests are rerun, and which are flaky (pure)
reports          what a pytest session did
pytest_plugin    writes that report and lists the slowest files, inside pytest
"""

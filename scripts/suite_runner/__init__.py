"""The implementation of `scripts/test`. Standard library only.

plan        decides which pytest processes run, and what they need (pure)
execution   installs tools, starts engines, runs a plan, and prints the summary
leftovers   stops the local controllers of an interrupted run
release     the stages of `scripts/test release` that follow the suites
repetition  `scripts/test again`
other_user  `scripts/test --user`
"""

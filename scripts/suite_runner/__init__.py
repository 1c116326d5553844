"""The implementation of `scripts/test`. Standard library only.

plan        decides which pytest processes run, and what they need (pure)
execution   installs tools, starts engines, runs a plan, and prints the summary
release     the stages of `scripts/test release` that follow the suites
repetition  `scripts/test again`
other_user  `scripts/test --user`
"""

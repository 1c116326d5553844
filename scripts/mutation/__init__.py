"""Mutation testing, for `scripts/mutate`.

targets    the modules to mutate, and the tests of each
mutants    makes a module's mutants with the operators of mutmut
execution  runs tests against one mutant

mutmut's own runner isn't used. It leaves out constants and properties, and it can't draw a sample
or keep a module to its own tests.
"""

"""The implementation of `scripts/test`. Standard library only, except for the plugin.

plan           decides which pytest processes run, and what they need (pure)
ci_cases       the promises, and the slice of other cases that CI runs (pure)
changes        the tests of each part of the source (pure)
release_jobs   the jobs of the release tier, and the files that can affect each (pure)
tiers          the plans of the quick tier, of `changed` and of `ci`, from the files of the clone
execution      installs tools, starts engines, runs a plan, and prints the summary
reruns         the second attempt of failed tests, and the list of flaky ones
release        runs the release jobs, and stores their results
records        the checked-in table of durations
reports        what a pytest session did
pytest_plugin  writes that report and lists the slowest files, inside pytest
leftovers      stops the local controllers and labs of an interrupted run
repetition     `scripts/test again`
"""

import sys

if sys.version_info < (3, 11):  # noqa: UP036 - the machine's Python runs this, and may lack tomllib
    sys.exit(f"python3 is {sys.version.split()[0]}, and the scripts need 3.11 or later")

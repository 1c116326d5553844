import sys

from funker_runtime.replay_check.supervisor import check_jobs

check_jobs(sys.argv[2:], float(sys.argv[1]))

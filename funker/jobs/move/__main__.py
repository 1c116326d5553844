"""`python -m funker.jobs.move`. See `funker.jobs.move.command`."""

import os
import sys

from funker.jobs.move.command import main

if __name__ == "__main__":
    main(sys.argv[1], os.environ)

"""`python -m funker.jobs` starts the job service. See `funker.jobs.server`."""

from funker.jobs.server import main

if __name__ == "__main__":
    main()

"""The entry point of the router process: `python -m funker.router`."""

from funker.router.server import main

if __name__ == "__main__":
    main()

"""Runs the gateway: `python -m funker.gateway`."""

from funker.gateway.server import main

if __name__ == "__main__":
    main()

"""Runs the anchor: `python -m funker.anchor`."""

from funker.anchor.server import main

if __name__ == "__main__":
    main()

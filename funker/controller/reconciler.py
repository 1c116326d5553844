"""`python -m funker.controller.reconciler`: an alias of `python -m funker.reconciler`."""

from funker.reconciler.loop import main

if __name__ == "__main__":
    main()

"""`python -m funker.reconciler`: runs the reconciler."""

from funker.reconciler.loop import main

if __name__ == "__main__":
    main()

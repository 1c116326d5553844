import gc

# Imports create almost no garbage, yet collections during them take a tenth of the startup time.
# `main` enables the collector again before it loads the handler.
gc.disable()

from funker_runtime import main  # noqa: E402

main()

"""The limits of runs, results and sessions. README.md lists them for users."""

import os

MIB = 1 << 20

RUN_SECONDS = float(os.environ.get("SECONDS_OF_A_RUN", "20"))
#: Address space that the code may add to that of Python and the preloaded packages.
MEMORY_BYTES = 1024 * MIB
OUTPUT_BYTES = 8 * MIB
#: Threads besides the main thread.
THREADS = 64
OPEN_FILES = 64

#: The quota of a working directory, and of a session.
DISK_BYTES = 64 * MIB
#: Files, directories, links and pipes together.
ENTRIES = 2000
#: Length of a path relative to the working directory.
PATH_BYTES = 1024

#: Length of each text in a result.
TEXT_CHARS = 20_000
#: Size of all files whose content is in a result.
INLINE_BYTES = 4 * MIB
#: Length of the lists of a session's files in a result.
LISTED_FILES = 100

#: A session expires this long after its last use.
SESSION_SECONDS = float(os.environ.get("SESSION_SECONDS", "86400"))
MAX_SESSIONS = int(os.environ.get("MAX_SESSIONS", "100"))

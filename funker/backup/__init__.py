"""Backup archives, independent of backends. internals/backup-format.md specifies the format.

archive_format  the manifest, the summary and the rules for members (pure)
writer          writes an archive to any binary stream, with a public key
reader          checks and reads an archive, with the private key
archive_file    opens and creates archives that are files
compression     gzip, with a level that depends on the content
encryption      keys and streams in the age format
stored_key      the form in which backends store the public key (pure)
streams         adapters between iterators of chunks, file objects and threads
restore_state   decides whether a restore may start or continue (pure)
job_snapshot    a consistent copy of a job store that is in use
volumes         copies of volumes, as they were at one instant
scheduled       backups on a schedule, to a bucket or a directory
errors          the exceptions of this package

Each backend decides what goes into an archive: see `backup` in `funker.backends.local` and
`funker.backends.swarm`.
"""

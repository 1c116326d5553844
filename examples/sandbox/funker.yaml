isolation: process
preload: true
internet: false
timeout: 30s
env: {OPENBLAS_NUM_THREADS: "1"}
public_paths: [/files]  # uploads and downloads: the session's handle in the URL is the credential
parameters:             # as in the handler, but a tool call must have `code`
  - "code: str"
  # Strict providers reject a dict, so models see only the list.
  - "files: list[File] | SkipJsonSchema[dict[str, str]] | None = None"
  - "session: str | None = None"

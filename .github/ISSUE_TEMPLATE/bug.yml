name: Bug
description: Funker doesn't do what its manual says.
body:
  - type: markdown
    attributes:
      value: >-
        Report a vulnerability in private, under this repository's **Security** tab.
        Remove keys, tokens and secrets from what you paste here.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce it
      description: The commands, and the smallest handler, `funker.yaml` or stack file that shows it.
    validations:
      required: true
  - type: textarea
    id: output
    attributes:
      label: Output
      description: The output of the failing command with `--debug`, and of `funker logs NAME` if a function fails.
      render: text
  - type: textarea
    id: version
    attributes:
      label: Version
      description: Both lines of `funker --version`. On a swarm, add `docker version`.
      render: text
    validations:
      required: true
  - type: dropdown
    id: backend
    attributes:
      label: Where does Funker run?
      options:
        - Without Docker (local backend)
        - A swarm with one node
        - A swarm with several nodes
    validations:
      required: true

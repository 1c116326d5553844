name: Feature request
description: Something that you need, and that Funker doesn't do.
body:
  - type: textarea
    id: need
    attributes:
      label: What do you want to do?
      description: Describe the task, and how you handle it today.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: How could it work?
      description: A command, setting or piece of code. If Docker, Kubernetes or another product has this, say how it works there.

"""The client's side of `funker deploy` and `funker update`.

target   where a request goes: to the backend, or with a key to the controller
by_key   builds the images, and follows the controller's deploy
report   prints the events of a deploy, and derives the exit code
changes  prints the differences of a dry run
"""

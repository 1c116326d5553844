"""What a deploy needs to know of a whole project, without its files. Pure."""

from __future__ import annotations

from funker.spec import FunctionSpec
from funker.spec.attachments import Value
from funker.spec.environments import is_in_environment


class ProjectScope(Value):
    """A project in one environment. The fields are those of `funker.project.reader.Project`."""

    path: str
    name: str
    label: str
    suffix: str
    shared: tuple[str, ...]
    #: The functions' names in the file.
    keys: tuple[str, ...]
    #: The value of each function's project label, by its full name.
    owners: dict[str, str]
    external_volumes: tuple[str, ...]

    def owns(self, function: FunctionSpec) -> bool:
        """Whether the function belongs to the project, in this environment.

        An unnamed project owns the functions that its file lists.
        """
        labels = [self.label]
        if not self.label:
            if function.name not in self.owners:
                return False
            labels.append(self.owners[function.name])  # no label up to release 0.2.0-3
        names = {*self.keys, *self.shared}
        return any(
            is_in_environment(function.name, function.labels, label, self.suffix, names)
            for label in labels
        )

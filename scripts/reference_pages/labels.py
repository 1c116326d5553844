"""Generates the reference page for service labels."""

from __future__ import annotations

import ast
import inspect
import re
from types import ModuleType

from funker.spec.settings_table import SETTINGS
from reference_pages import markdown, sources
from reference_pages.comments import comments
from reference_pages.rows import rows

_PREFIX = "funker."
_is_label = re.compile(r"funker(\.[a-z-]*[a-z])+").fullmatch
#: Labels that `docker stack deploy` needs, and two policies.
_EXAMPLE = """\
services:
  price:
    image: registry.example.com/price
    deploy:
      labels:
        funker.function: "true"
        funker.scale.max: 10
        funker.retries: 3"""


def page() -> str:
    """Return the page. Raises `ValueError` for a label without a description."""
    module = sources.labels
    text = inspect.cleandoc(module.__doc__ or "")
    words = comments(module)
    descriptions = {
        value: words[name]
        for name, value in vars(module).items()
        if name in words and isinstance(value, str) and value.startswith(_PREFIX)
    }
    descriptions |= {name: row.meaning for row in rows(text, _PREFIX) for name in row.names}
    settings = {setting.label for setting in SETTINGS.values()}
    if missing := _named(module) - descriptions.keys() - settings:
        raise ValueError(f"{module.__name__}: the docstring lacks {', '.join(sorted(missing))}")
    return markdown.page(
        "Labels",
        "Labels configure the functions of [stack files](../guides/stacks.md), and adopted "
        "services. They are labels of the service, below `deploy`:",
        markdown.code(_EXAMPLE, "yaml"),
        "A change of labels restarts nothing. `funker ls` and `funker inspect` name a label that "
        "can't be read.",
        "## Settings",
        "The [options for functions](command-line.md#options-for-functions) list the label of each "
        'setting. A label takes what its option takes, and `"true"` where that takes nothing. '
        "Several patterns have commas between them. A function may also have these labels:",
        markdown.table(
            ("Label", "Meaning"),
            (
                (f"`{label}`", markdown.prose(markdown.sentence(descriptions[label])))
                for label in sources.USER_LABELS
            ),
        ),
        "`funker.shared-volumes`, `funker.disposable` and `funker.backup`, which the next section "
        "describes, also apply to functions.",
        markdown.prose(text.split("\n\n")[-1]),
        "## Adopted services",
        "A service with `funker.enable` is [adopted](../guides/adopt.md), and has only these "
        "labels, and those of the settings that "
        "[restrict clients](../guides/http.md#restricting-clients).",
        markdown.table(
            ("Label", "Meaning", "Default"),
            (
                (f"`{row.names[0]}`", markdown.prose(markdown.sentence(row.meaning)), row.default)
                for row in rows(sources.adoption_labels.__doc__, _PREFIX)
            ),
        ),
    )


def _named(module: ModuleType) -> set[str]:
    """Return the labels in the module's code."""
    texts = (getattr(node, "value", "") for node in ast.walk(ast.parse(inspect.getsource(module))))
    return {text for text in texts if isinstance(text, str) and _is_label(text)}

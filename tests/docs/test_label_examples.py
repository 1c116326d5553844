"""The labels for adopted services in the manual are valid, and do what the text says."""

import re
import textwrap

import pytest
import yaml

from funker.adoption.service import ServiceDescription
from funker.adoption.settings import read_adoptions
from tests.docs.pages import PAGES, name_of

_EXAMPLE = re.compile(r"^<!-- needs=stack -->\n```yaml\n(.*?)^```$", re.MULTILINE | re.DOTALL)
EXAMPLES = [
    pytest.param(text, id=f"{name_of(page)}-{number}")
    for page in PAGES
    for number, text in enumerate(_EXAMPLE.findall(page.read_text("utf-8")), start=1)
]


def labels_by_service(text):
    """Read a list of labels, a `deploy` section, or several services."""
    example = yaml.safe_load(textwrap.dedent(text))
    if isinstance(example, list):
        example = {"deploy": {"labels": example}}
    if "deploy" in example:
        example = {"wiki": example}
    return {
        name: dict(label.split("=", 1) for label in service["deploy"]["labels"])
        for name, service in example.items()
    }


@pytest.mark.parametrize("text", EXAMPLES)
def test_the_documented_labels_enable_autoscaling_without_warnings(text):
    services = [
        ServiceDescription(name=name, labels=labels, networks=("proxy",))
        for name, labels in labels_by_service(text).items()
    ]
    adoptions = read_adoptions(services, {"proxy"})
    for service in services:
        adoption = adoptions[service.name]
        assert (adoption.obstacles, adoption.warnings) == ((), ())
        default = 0 if adoption.kind == "companion" else 1
        assert adoption.scale.min == int(service.labels.get("funker.scale.min", default))

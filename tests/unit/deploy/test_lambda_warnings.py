"""A deploy warns if a Lambda handler's calls get no /tmp of their own."""

import pytest

from funker.deploy.lambda_warnings import tmp_warnings
from funker.images.source.reader import read_source
from funker.spec import FunctionConfig
from funker.spec.attachments import Mount

LAMBDA = "import funker\nhandle = funker.from_lambda(print)"
PLAIN = "def handle(): ..."
VOLUME = Mount.parse("type=volume,source=files,target=/tmp")


@pytest.mark.parametrize(
    ("code", "is_local", "settings", "warning"),
    [
        (LAMBDA, False, {}, ""),
        (LAMBDA, False, {"isolation": "none"}, ""),
        (LAMBDA, False, {"isolation": "process"}, ""),
        (LAMBDA, False, {"isolation": "process", "preload": True}, "can't write to /tmp"),
        (PLAIN, False, {"isolation": "process", "preload": True}, ""),
        (LAMBDA, False, {"mounts": [VOLUME]}, ""),
        (LAMBDA, True, {"isolation": "process", "writable": ["/tmp"]}, ""),
        (LAMBDA, True, {"internet": False}, "because of `--no-internet`"),
        ("from adapted import handle", True, {}, "the Lambda adapter isn't in handler.py"),
    ],
)
def test_the_warning_names_the_effect_and_the_cause(
    write_function, code, is_local, settings, warning
):
    source = read_source(write_function(code, files={"adapted.py": LAMBDA}))
    config = FunctionConfig(name="f", source=".", **settings)
    warnings = [*tmp_warnings("f", config, source, is_local=is_local)]
    assert [warning in text for text in warnings] == ([True] if warning else [])

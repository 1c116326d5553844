"""A published schema has no value of the function's variables as a default."""

from funker.deploy.typed_schema import without_defaults_from


def test_only_the_defaults_with_a_variables_value_are_removed():
    fields = {
        "token": {"type": "string", "default": 'Bearer sk-"live"'},
        "headers": {"default": {"key": ['sk-"live"']}},
        "default": {"type": "string", "default": 'sk-"live"'},
        "limit": {"default": 10},
    }
    cleaned = without_defaults_from({"KEY": 'sk-"live"', "DEBUG": "1"}, {"properties": fields})
    assert cleaned["properties"] == {
        "token": {"type": "string"},
        "headers": {},
        "default": {"type": "string"},
        "limit": {"default": 10},
    }

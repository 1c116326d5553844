"""A decorated handler publishes the parameters that calls are bound to, or its deploy warns."""

import runpy

import pytest

from funker.deploy.source_warnings import warnings_of
from funker.images.source.handler_arguments import signature_of
from funker.images.source.reader import read_source
from funker.spec import FunctionConfig
from funker_runtime.codec.parameters import Parameters

CONFIG = FunctionConfig(name="f", source=".")
DECORATORS = """
import asyncio, functools
def inject(f):
    def w(q, limit=3): return f("db", q)
    return w
def inject_wrapped(f):
    @functools.wraps(f)
    def w(q): return f("db", q)
    return w
def inject_from(name):
    def decorate(f):
        def w(q): return f(name, q)
        return w
    return decorate
def logged(f):
    def w(*args, **kwargs): return f(*args, **kwargs)
    return w
def guarded(check=None):
    def decorate(f):
        @functools.wraps(f)
        async def w(*args, **kwargs):
            check()
            return await asyncio.to_thread(f, *args, **kwargs)
        return w
    return decorate
def registered(f):
    return f
def prepends(f):
    def w(*args, **kwargs): return f("db", *args, **kwargs)
    return w
def sets(f):
    def w(**kwargs):
        kwargs["db"] = "db"
        return f(**kwargs)
    return w
def binds(f):
    return functools.partial(f, "db")
class Injector: ...
"""
HANDLER = "def handle(db, q: str): return q\n"


@pytest.fixture
def read(tmp_path):
    def read(code):
        (tmp_path / "own.py").write_text(DECORATORS)
        (tmp_path / "handler.py").write_text(DECORATORS + code)
        source = read_source(tmp_path, name="f")
        parameters = signature_of(source, CONFIG).parameters
        return source, {each.name: each.type for each in parameters}

    return read


@pytest.mark.parametrize(
    ("code", "published"),
    [
        (f"@inject\n{HANDLER}", {"q": "", "limit": ""}),
        (f"@inject_wrapped\n{HANDLER}", {"q": "str"}),
        (f"@inject_from('db')\n{HANDLER}", {"q": ""}),
        (f"@logged\n@inject_from('db')\n{HANDLER}", {"q": ""}),
        (f"@inject_from('db')\n@logged\n{HANDLER}", {"q": ""}),
        (f"{HANDLER}handle = inject_wrapped(handle)", {"q": "str"}),
        (f"import own\n@own.inject_wrapped\n{HANDLER}", {"q": "str"}),
        (f"from own import inject_wrapped as db\n@db\n{HANDLER}", {"q": "str"}),
    ],
)
def test_the_parameters_of_a_wrapper_are_published(read, tmp_path, monkeypatch, code, published):
    source, parameters = read(code)
    assert (parameters, warnings_of(CONFIG, source, CONFIG)) == (published, ())
    monkeypatch.syspath_prepend(tmp_path)
    handle = runpy.run_path(tmp_path / "handler.py")["handle"]
    arguments = dict.fromkeys(published, "value")
    assert Parameters(handle).accepts_fields(arguments)
    assert handle(**arguments) == "value"


@pytest.mark.parametrize(
    "decorator",
    [
        *("@logged", "@guarded(print)", "@registered", "@functools.lru_cache(maxsize=9)"),
        "import funker\n@funker.subscriber('a')\n@funker.typed",
        "from tenacity import retry\n@retry(reraise=True)",
        "import torch\n@torch.inference_mode()",
        "from opentelemetry import trace\ntracer = trace.get_tracer('f')\n@tracer.start_span('f')",
    ],
)
def test_a_decorator_that_keeps_the_parameters_gets_no_warning(read, decorator):
    source, parameters = read(f"{decorator}\n{HANDLER}")
    assert (parameters, warnings_of(CONFIG, source, CONFIG)) == ({"db": "", "q": "str"}, ())


@pytest.mark.parametrize(
    "code",
    [
        *(f"@{name}\n{HANDLER}" for name in ("prepends", "sets", "binds", "Injector()")),
        f"import injector\n@injector.inject\n{HANDLER}",
        f"import funker\n@inject\n@funker.typed\n{HANDLER}",
        f"loop = loop\n@loop\n{HANDLER}",
        "@inject_wrapped\ndef handle(db, q=1): ...",
    ],
)
def test_any_other_decorator_gets_a_warning_unless_the_parameters_are_declared(read, code):
    source, _ = read(code)
    (warning,) = warnings_of(CONFIG, source, CONFIG)
    assert "may change the parameters of handler:handle" in warning
    declared = CONFIG.changed(parameters=("q: str",))
    assert warnings_of(declared, source, declared) == ()

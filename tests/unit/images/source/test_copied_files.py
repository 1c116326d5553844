"""Which files of a source are refused, and whether the error's advice works."""

import json
import re
import subprocess

import pytest

from funker.images.errors import SourceError
from funker.images.source.git import open_source
from funker.images.source.reader import read_source

HANDLER = {"handler.py": "def handle(): ...\n"}
PEM = f"-----BEGIN PRIVATE KEY-----\n{'A' * 64}\n-----END PRIVATE KEY-----\n"
CERTIFICATE = "-----BEGIN CERTIFICATE-----\nbWFkZSB1cA==\n-----END CERTIFICATE-----\n"
ADVICE = re.compile(r"Add the line `(.*?)` to (\S+) to leave it out")


def write(root, files):
    for path, content in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_bytes(content if isinstance(content, bytes) else content.encode())
    return root


def paths_of(source):
    return {file.path for file in source.files}


def refusal(directory):
    with pytest.raises(SourceError) as caught:
        open_source(directory)
    return caught.value


@pytest.fixture
def app(tmp_path):
    (tmp_path / ".git").mkdir()
    return write(tmp_path / "app", HANDLER)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("config/master.key", "00ff"),
        ("client.p12", "binary"),
        ("example.com.key", PEM),
        ("tls.pem", CERTIFICATE + PEM),
        ("id_ed25519", PEM.replace("PRIVATE", "OPENSSH PRIVATE")),
        ("account.json", json.dumps({"private_key": PEM})),
        ("ci", f"VERSION=1\nCLIENT_SECRET={'a' * 40}\n"),
        ("backup.txt", "# created: today\nAGE-SECRET-KEY-1MADEUP\n"),
        (".pypirc", "[pypi]\npassword = made-up\n"),
        (".netrc", "machine a.test login me password made-up\n"),
        ("prod.vars", "DEBUG=0\nDB_PASSWORD=made-up\n"),
        ("settings", "export STRIPE_API_KEY='made-up'\n"),
        ("db.conf", "DATABASE_URL=postgres://me:made-up@db/shop\n"),
        (".flaskenv", "A=b\n"),
        (".aws/credentials", "[default]\naws_secret_access_key = made-up\n"),
    ],
)
def test_a_secret_is_refused_until_it_is_confirmed(app, path, text, encoding):
    write(app, {path: text.replace("\n", "\r\n").encode(encoding)})
    assert ADVICE.search(refusal(app).hint).groups() == (path, str(app / ".dockerignore"))
    source = open_source(write(app, {".dockerignore": f"!{path}"}))
    assert (path in paths_of(source), source.warnings) == (True, ())


@pytest.mark.parametrize(
    ("path", "text"),
    [
        *((name, "A=b\n") for name in (".env.example", ".env.local.SAMPLE", "template.env")),
        *((name, "A=b\n") for name in (".env.gpg", ".env.d.ts", "env.py", ".venv/pyvenv.cfg")),
        (".env", "\n"),
        (".env.example", "KEY=-----BEGIN PRIVATE KEY-----...-----END PRIVATE KEY-----"),
        ("ca.pem", CERTIFICATE),
        ("jwt.key", PEM.replace("PRIVATE", "PUBLIC")),
        ("README.md", PEM),
        ("vendor/library/test.key", PEM),
        (".npmrc", "registry=https://a.test\n//a.test/:_authToken=${NPM_TOKEN}\n"),
        (".yarnrc.yml", 'npmAuthToken: "${NPM_TOKEN}"\n'),
        ("prod.vars", "DB_PASSWORD=\nTOKEN=${TOKEN}\nDB_PASSWORD_FILE=/run/secrets/db\n"),
        ("prod.vars", "URL=https://a.test:8443/@me\nDB=postgres://me:${PASSWORD}@db/shop\n"),
        (".pypirc", "[pypi]\npassword =\nusername = me\n"),
    ],
)
def test_harmless_files_are_accepted(app, path, text):
    assert open_source(write(app, {path: text})).warnings == ()


def test_a_registry_token_must_become_a_variable(app):
    error = refusal(write(app, {".npmrc": "//a.test/:_authToken=made-up\n"}))
    assert error.message.startswith(str(app / ".npmrc"))
    assert "${NPM_TOKEN}" in error.hint
    assert "made-up" not in error.message + error.hint


def test_a_long_list_is_shortened(app):
    write(app, {f"{number:02}.key": "A=b" for number in range(12)})
    assert refusal(app).message.endswith("09.key and 2 more")


def test_only_an_exception_for_exactly_one_file_confirms_it(app):
    write(app, {".key": "A=b", "src/.key": "A=b", ".dockerignore": "**/.key\n!/.key\n!src\n"})
    assert refusal(app).message.endswith("function: src/.key")


@pytest.mark.parametrize("files", [{}, {"Dockerfile": "FROM a\nCOPY . ."}])
def test_a_dotenv_that_git_tracks_is_copied_with_a_warning(app, files):
    write(app, {".env": "TOKEN=made-up", **files})
    subprocess.run("git init -q && git add -f .env", shell=True, cwd=app, check=True)
    source = open_source(app)
    assert ".env" in paths_of(source)
    assert [ADVICE.search(warning)[1] for warning in source.warnings] == [".env"]


@pytest.mark.parametrize("path", [".env", "tls.key", "shared"])
def test_a_dockerfile_is_refused_only_for_what_it_copies(app, path):
    if path == "shared":
        (app / path).symlink_to(write(app.parent / "outside", {"notes": ""}))
    else:
        write(app, {path: "A=b"})
    assert open_source(write(app, {"Dockerfile": "FROM a\nCOPY handler.py ."})).warnings == ()
    assert refusal(write(app, {"Dockerfile": "FROM a\nCOPY . ."})).message.endswith(f": {path}")
    assert path in paths_of(open_source(write(app, {".dockerignore": f"!{path}"})))


def test_a_private_file_that_a_dockerfile_copies_gets_a_warning(app):
    write(app, {"Dockerfile": "FROM a\nCOPY a .", "a": "", "b": ""}).chmod(0o755)
    for name in ("a", "b"):
        (app / name).chmod(0o600)
    (warning,) = open_source(app).warnings
    assert "every user in the image can read a, because" in warning


LAYOUTS = {
    "handler": {"app/.key": "A=b"},
    "own ignore file": {
        "app/.key": "A=b",
        "app/Dockerfile": "FROM a\nCOPY . .",
        "app/Dockerfile.dockerignore": "",
    },
    "local package": {"app/requirements.txt": "../lib", "lib/setup.py": "", "lib/a/.key": "A=b"},
    "workspace": {
        "pyproject.toml": '[tool.uv.workspace]\nmembers = ["app", "money"]',
        "app/pyproject.toml": '[project]\nname = "app"\ndependencies = ["money"]',
        "app/.key": "A=b",
        "money/pyproject.toml": '[project]\nname = "money"',
        "money/.key": "A=b",
    },
    "link to a file": {"outside/values": "A=b"},
    "link to a directory": {"outside/.key": "A=b"},
}
LINKS = {
    "link to a file": (".key", "../outside/values"),
    "link to a directory": ("shared", "../outside"),
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_following_the_advice_excludes_the_files(app, layout):
    write(app.parent, LAYOUTS[layout])
    if layout in LINKS:
        (app / LINKS[layout][0]).symlink_to(LINKS[layout][1])
    for _ in range(sum(path.endswith((".key", "values")) for path in LAYOUTS[layout])):
        path, ignore_file = ADVICE.search(refusal(app).hint).groups()
        with (app / ignore_file).open("a") as file:
            print(path, file=file)
    source = open_source(app)
    assert source.warnings == ()
    assert not [path for path in paths_of(source) if path.endswith(".key")]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_dockerfiles_own_ignore_file_replaces_dockerignore(app, encoding):
    write(app, {"a": "", "b": "", ".dockerignore": "a\n"})
    write(app, {"Dockerfile.dockerignore": "b\r\n".encode(encoding)})
    assert paths_of(read_source(app)) & {"a", "b"} == {"b"}, "there is no Dockerfile yet"
    write(app, {"Dockerfile": "FROM a"})
    assert paths_of(read_source(app)) & {"a", "b"} == {"a"}

"""Recognizes files that may hold secrets, by their names and contents. Pure."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

#: Configuration files that the installation of packages needs, and that may use variables.
REGISTRY_CONFIGS = (".npmrc", ".yarnrc.yml")

_DOTENV_NAME = re.compile(r"\.env(?:rc|[._~-].*)?|.*\.env")
#: Matches the names of files that usually hold secrets.
_SECRET_NAME = re.compile(
    r"\.env.*|.*\.(?:env|flaskenv|key|p12|pfx|jks|keystore)|\.git-credentials|\.pgpass|\.htpasswd"
)
#: Matches the names of templates, type declarations and encrypted files, which are meant to be
#: shared.
_SHARED_NAME = re.compile(
    r"(?:^|[._-])(?:example|sample|template|tmpl|tpl|dist|schema)(?:$|[._-])"
    r"|\.(?:d\.ts|age|enc|gpg|vault)$"
)
#: Code and documentation that contain a key usually show an example, and can't be excluded.
_CODE_SUFFIXES = (
    ".cjs", ".go", ".html", ".java", ".js", ".md", ".mjs", ".php", ".py", ".rb", ".rs", ".rst",
    ".sh", ".ts",
)  # fmt: skip
#: Matches a private key, in a file of any name.
_PRIVATE_KEY = re.compile(
    # PEM, also inside JSON. Headers may precede the data, and a placeholder has no data.
    r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?s:.){0,200}?[A-Za-z0-9+/]{40}"
    r"|^PuTTY-User-Key-File-"
    r"|^AGE-SECRET-KEY-1"
    r"|^(?:CLIENT|ROUTER)_SECRET=\S{40}\s*$",  # from `funker keys create`
    re.MULTILINE,
)
#: Matches the separator and the start of a value that is neither empty nor a variable.
_LITERAL = r"""[ \t]*[=:][ \t]*["']?[^\s"'$]"""
#: Matches a line of an env file that sets a secret, or a URL with a password.
_SECRET_VARIABLE = re.compile(
    r"""^(?:export )?\w*(?:PASSWORD|PASSWD|SECRET|TOKEN|_KEY)=["']?[^\s"'$<{%@]"""
    r"""|^(?:export )?\w+=["']?[a-z][\w+]*://[^\s:/@]*:[^\s@/$<{]+@""",
    re.MULTILINE,
)
#: By name, configuration files and a pattern that matches credentials in them.
_CREDENTIALS = {
    ".npmrc": rf"_(?:authToken|auth|password){_LITERAL}",
    ".yarnrc.yml": rf"npmAuth(?:Token|Ident){_LITERAL}",
    ".pypirc": rf"password{_LITERAL}",
    ".netrc": r"\bpassword\s+\S",
    "_netrc": r"\bpassword\s+\S",
    "credentials": rf"aws_secret_access_key{_LITERAL}",
}


def is_dotenv(name: str) -> bool:
    """Whether a file's name is that of a `.env` file, and not of a template for one."""
    name = name.lower()
    return bool(_DOTENV_NAME.fullmatch(name)) and not (
        _SHARED_NAME.search(name) or name.endswith(_CODE_SUFFIXES)
    )


def may_hold_secrets(path: str, text: str) -> bool:
    """Return whether a file looks secret. `text` is the beginning of its content."""
    name = PurePosixPath(path).name.lower()
    if not name.endswith(_CODE_SUFFIXES) and _PRIVATE_KEY.search(text):
        return True
    if _SHARED_NAME.search(name):
        return False
    if name in _CREDENTIALS:
        return re.search(_CREDENTIALS[name], text, re.IGNORECASE) is not None
    if not name.endswith(_CODE_SUFFIXES) and _SECRET_VARIABLE.search(text):
        return True
    is_harmless = not text.strip() or text.startswith("-----BEGIN PUBLIC KEY-----")
    return _SECRET_NAME.fullmatch(name) is not None and not is_harmless

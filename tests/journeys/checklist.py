"""Reads the commands and files of the production checklist, so that tests follow it as typed."""

import itertools
import re
import shlex

from tests.releases import ROOT

PAGE = ROOT / "docs/guides/production.md"


def section(title, replacements):
    """Return the text below a heading, with the reader's values for the examples."""
    text = re.split(r"\n##+ ", PAGE.read_text("utf-8").partition(f"### {title}\n")[2])[0]
    for example, value in replacements.items():
        assert example in text, f"the checklist no longer has {example}"
        text = text.replace(example, value)
    return text


def command(text):
    """Return the variables and the arguments of a section's only `funker` command."""
    (line,) = re.findall(r"^\$ (.*)$", text.replace("\\\n", ""), re.MULTILINE)
    words = iter(shlex.split(line))
    assignments = itertools.takewhile(lambda word: word != "funker", words)
    return dict(word.split("=", 1) for word in assignments), list(words)


def file(text, name):
    return re.search(rf"^# \./{re.escape(name)}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)[1]

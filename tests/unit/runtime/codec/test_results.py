"""Detecting the content type of a text result."""

from __future__ import annotations

import pytest

from funker.protocol.messages import TEXT
from funker_runtime.codec.results import HTML, text_type


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ("<!DOCTYPE html>\n<p>hi", HTML),
        ("\n  <html lang=de>", HTML),
        ("\ufeff<h1>Hello</h1>\n", HTML),
        ("<h1 class=a>", HTML),
        ("", TEXT),
        ("hello <html>", TEXT),
        ("<header-name>", TEXT),
        ("<?xml version='1.0'?><feed/>", TEXT),
        ("<3", TEXT),
    ],
)
def test_a_text_that_begins_with_an_html_tag_is_html(text: str, kind: str) -> None:
    assert text_type(text) == kind

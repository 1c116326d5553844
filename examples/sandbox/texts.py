"""Prepares text from the code for a result."""

import limits


def valid(text: str) -> str:
    """Escape lone surrogates, which UTF-8 can't encode. File names may have them."""
    return text.encode(errors="backslashreplace").decode()


def shortened(text: str) -> str:
    """Cut the middle out of a long text."""
    if len(text) > limits.TEXT_CHARS:
        half = limits.TEXT_CHARS // 2
        note = f"… {len(text) - limits.TEXT_CHARS} characters left out …"
        text = f"{text[:half]}\n{note}\n{text[-half:]}"
    return valid(text)

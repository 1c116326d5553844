"""The README and the links that a release shows on PyPI."""

import runpy
import tomllib
from html.parser import HTMLParser
from pathlib import Path

from markdown_it import MarkdownIt

ROOT = Path(__file__).resolve().parents[2]
PAGE = runpy.run_path(str(ROOT / "scripts" / "package_page.py"))
SOURCE = "https://git.example.com/owner/name"


def addresses(markdown):
    urls = []

    class Collector(HTMLParser):
        def handle_starttag(self, tag, attributes):
            urls.extend((tag, url) for name, url in attributes if name in ("href", "src", "srcset"))

    Collector().feed(MarkdownIt().enable("table").render(markdown))
    return urls


def test_each_relative_address_of_the_readme_leads_to_its_file_in_the_tag():
    readme = (ROOT / "README.md").read_text()
    before = addresses(readme)
    assert {tag for tag, _ in before} >= {"a", "img"}
    assert addresses(PAGE["with_absolute_links"](readme, SOURCE, "v1")) == [
        (tag, url if "://" in url else f"{SOURCE}/{'blob' if tag == 'a' else 'raw'}/v1/{url}")
        for tag, url in before
    ]


def test_code_and_anchors_stay_as_they_are():
    text = "`calls[0](x)` [top](#top)\n```python\nhandlers[0](event)\n```\n"
    assert PAGE["with_absolute_links"](text, SOURCE, "v1") == text


def test_the_sidebar_links_to_the_repository():
    pyproject = PAGE["with_project_urls"]((ROOT / "pyproject.toml").read_text(), SOURCE, "v1")
    assert tomllib.loads(pyproject)["project"]["urls"]["Source"] == SOURCE

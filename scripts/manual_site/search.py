"""Gives a built site the search of `search.js`, and the npm packages that it imports."""

from __future__ import annotations

import shutil
from pathlib import Path

from private_engine.commands import run

#: The ES module in each package. Both have the MIT licence, whose text is published beside them.
PACKAGES = {"minisearch@7.3.1": "dist/es/index.js", "stemmer@2.0.1": "index.js"}


def replace_worker(site: Path, tools: Path) -> None:
    """Install the packages into the directory `tools`, and copy them to the site."""
    run("npm", "install", "--prefix", str(tools), "--ignore-scripts", "--no-audit", *PACKAGES)
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    shutil.copy(Path(__file__).with_name("search.js"), worker)
    for pin, module in PACKAGES.items():
        package = tools / "node_modules" / pin.partition("@")[0]
        (licence,) = package.glob("license*", case_sensitive=False)
        shutil.copy(package / module, worker.with_name(f"{package.name}.js"))
        shutil.copy(licence, worker.with_name(f"{package.name}.LICENSE"))

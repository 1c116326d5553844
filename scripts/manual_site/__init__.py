"""Turns `docs/` into the source of the manual's site, which `scripts/site` builds with Zensical.

pages       the text of each page, with links that work on the site
navigation  the menu, from the table of contents in docs/README.md
search      a search that ranks its results, in place of Zensical's
"""

"""Builds the site from pages that are written for a git host.

The site has the layout of the repository, so relative links work in both. What a git host shows without a page of its
own, a source file or a directory listing, becomes a generated page. `generated.py` adds the lists of the reference.
The design decisions are for maintainers, so they are built only for the links that lead to them, and are not searched.
"""

import posixpath
import re
from pathlib import Path

from generated import with_lists
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel, set_exclusions

ROOT = Path(__file__).parents[1]
PAGES = ["*.md", "docs/**/*.md", "deploy/*.md", "bench/**/*.md", "console/README.md", "tests/**/README.md"]
ASSETS = ["docs/site.css", "docs/images/*"]
LOGO = ROOT / "console" / "src" / "logo.svg"

_NOT_SEARCHED = "---\nsearch: {exclude: true}\n---\n"
_LINK_TARGET = re.compile(r"(?<=\]\()[\w./-]+(?=[)#])")
_TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)
_CODE_SPAN = re.compile(r"`[^`]*`")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Replace the files of docs/ with those of the whole repository, and add the generated pages."""
    site = Files(file for file in files if file.src_dir != config.docs_dir)  # the theme's own files
    paths = sorted(path for pattern in PAGES + ASSETS for path in ROOT.glob(pattern))
    for path in paths:
        site.append(File(path.relative_to(ROOT).as_posix(), str(ROOT), config.site_dir, config.use_directory_urls))
    site.append(File.generated(config, "logo.svg", abs_src_path=str(LOGO)))
    for page in site.documentation_pages():
        page.content_string = with_lists(_unescape_pipes(_link_to_pages(page, site, config)))
        if page.src_uri.startswith("docs/adr/"):
            page.content_string = _NOT_SEARCHED + page.content_string
    set_exclusions(site, config)
    return site


def _link_to_pages(page: File, site: Files, config: MkDocsConfig) -> str:
    """Return the page's text with links to directories and source files changed to pages, which this adds to `site`."""

    def replace(match: re.Match[str]) -> str:
        target = match[0]
        path = posixpath.normpath(posixpath.join(posixpath.dirname(page.src_uri), target))
        if (ROOT / path).is_dir():
            return posixpath.join(target, "README.md")
        if path in site.src_uris or not (ROOT / path).exists():  # MkDocs reports the broken link
            return target
        if f"{path}.md" not in site.src_uris:
            source = _source_page(path)
            site.append(File.generated(config, f"{path}.md", content=source, inclusion=InclusionLevel.NOT_IN_NAV))
        return f"{target}.md"

    return _LINK_TARGET.sub(replace, page.content_string)


def _unescape_pipes(text: str) -> str:
    """A git host needs a backslash before a pipe in a table's code; Python-Markdown would show it."""
    return _TABLE_ROW.sub(lambda row: _CODE_SPAN.sub(lambda code: code[0].replace(r"\|", "|"), row[0]), text)


def _source_page(path: str) -> str:
    code = (ROOT / path).read_text(encoding="utf-8")
    language = Path(path).suffix.removeprefix(".")
    return f"{_NOT_SEARCHED}# {path}\n\n````{language}\n{code}````\n"

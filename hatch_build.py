"""Two steps of building a wheel or a source distribution: check the web console, and record the git commit."""

import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

CONSOLE = Path("src/logmq/protocols/http/console")
VERSION = Path("src/logmq/version.py")


class BuildHook(BuildHookInterface[Any]):
    """Runs before hatchling packs anything."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Raises: FileNotFoundError: the console is not built."""
        self._temporary = tempfile.TemporaryDirectory()
        if version == "editable":  # the console may be built later, and the commit is read at each start
            return
        self._check_console()
        build_data["force_include"][str(self._with_commit())] = VERSION.as_posix()

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the temporary copy of version.py."""
        self._temporary.cleanup()

    def _check_console(self) -> None:
        """Without the console, the package would install, start, and serve an empty page."""
        directory = Path(self.root) / CONSOLE
        page = directory / "index.html"
        if not page.exists() or not list(directory.glob("assets/*.js")) or not list(directory.glob("assets/*.css")):
            raise FileNotFoundError(
                f"{CONSOLE} has no built console: run `make console` (it needs Node 26 or newer with npm),"
                " or take the files from the repository, where they are committed."
            )

    def _with_commit(self) -> Path:
        """A copy of version.py with the commit written into it."""
        source, copy = Path(self.root) / VERSION, Path(self._temporary.name) / VERSION.name
        commit = runpy.run_path(str(source))["COMMIT"]
        copy.write_bytes(source.read_bytes().replace(b"$Format:%H$", commit.encode()))
        return copy

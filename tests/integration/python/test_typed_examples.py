"""The files that the guides tell their readers to save pass the type checker of most editors."""

import json
import re
import subprocess
import sys

import pytest
from tests.needs import ROOT

_SAVED = re.compile(r"\bas\s`([\w/]+\.py)`[^`]*\n\n```python\n(.*?)```", re.DOTALL)


@pytest.mark.needs("pyright")
def test_the_files_of_the_guides_pass_pyright(tmp_path):
    for page in [ROOT / "README.md", *ROOT.glob("docs/*/*.md")]:
        root = str(page.relative_to(ROOT).with_suffix(""))
        for name, code in _SAVED.findall(page.read_text()):
            file = tmp_path / root / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(code)
    assert (tmp_path / "docs/jobs/long-jobs/offers.py").exists()

    # Some import the reader's own modules.
    (tmp_path / "pyrightconfig.json").write_text(json.dumps({"reportMissingImports": False}))
    command = ["pyright", "--pythonpath", sys.executable]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr

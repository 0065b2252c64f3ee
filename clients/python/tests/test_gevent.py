import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.parametrize("patching", ["before the import", "after the import"])
def test_blocking_api_under_gevent(url, name, patching):
    command = [sys.executable, Path(__file__).parent / "programs/green.py", url, name, patching]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0 and "Traceback" not in result.stderr, result.stderr

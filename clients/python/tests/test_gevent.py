"""Each setup of gevent works, or is rejected with its cause."""

import json
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
from support import Proxy, write_certificate

# When `patch_all` is called, and the options that are off. The gate runs the first ones.
WORKING = [
    ("before the import", ""),
    ("after the import", ""),
    ("before the import", "thread"),
]
FURTHER = [
    ("never", ""),
    ("before the import", "select queue"),
    # Importing grequests does this.
    ("before the import", "thread select"),
    ("after the import", "thread select"),
    ("after the first call", "thread select"),
    ("after the import", "thread"),
    ("before the import", "thread queue"),
    ("before the import", "thread socket ssl"),
    ("before the import", "select"),
    ("after the import", "select"),
    ("before the import", "queue"),
    ("before the import", "socket ssl"),
    ("before the import", "ssl"),
    ("before the import", "dns"),
    ("before the import", "time"),
    ("before the import", "Event"),
    ("before the import", "aggressive"),
    ("before the import", "os signal subprocess"),
    ("before the import", "select socket ssl queue time"),
]
REJECTED = [
    ("after the first call", "", "gevent has patched select and threading after the first call"),
    ("after the first call", "thread", "gevent has patched select after the first call"),
    ("in the thread pool", "", "the first call of a client cannot be made in gevent's thread pool"),
]


@pytest.fixture
def run(url, name, tmp_path):
    certificate = write_certificate(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate)

    def run(moment, disabled):
        options = json.dumps(dict.fromkeys(disabled.split(), False))
        arguments = [url, f"https://localhost:{proxy.server_port}", certificate, name, moment, options]
        command = [sys.executable, Path(__file__).parent / "programs/green.py", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    with Proxy(url, tls) as proxy:
        yield run


@pytest.mark.parametrize(
    ("moment", "disabled"), WORKING + [pytest.param(*row, marks=pytest.mark.full) for row in FURTHER]
)
def test_setup_works(run, moment, disabled):
    result = run(moment, disabled)
    assert result.returncode == 0 and "Traceback" not in result.stderr, result.stderr
    # Only the asyncio API needs `select`, for the application's own event loop.
    if "select" in disabled and "thread" not in disabled:
        assert result.stdout.startswith("unsupported_runtime: gevent has patched threading, but this event loop")
    else:
        assert result.stdout == ""


@pytest.mark.full
@pytest.mark.parametrize(("moment", "disabled", "cause"), REJECTED)
def test_setup_is_rejected(run, moment, disabled, cause):
    result = run(moment, disabled)
    assert f"HoldfastError: unsupported_runtime: {cause}" in result.stderr.splitlines()[-1]

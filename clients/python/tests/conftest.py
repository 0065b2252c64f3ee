import asyncio
import inspect
import uuid

import pytest
from holdfast_server import start_server
from support import SECRET, Proxy

from holdfast import AsyncHoldfast, Holdfast

# It also limits the close or acknowledgement after an interruption, which can exceed the default on a loaded machine.
TIMEOUT = 60


def pytest_configure(config):
    config.addinivalue_line("markers", "full: too slow for the default gate; the step python-faults includes it")


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    if inspect.iscoroutinefunction(test := pyfuncitem.obj):
        asyncio.run(test(**{name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}))
        return True
    return None


@pytest.fixture(scope="session")
def url():
    with start_server(settings={"subscriptions.webhook_networks": ["127.0.0.1/32"]}) as server:
        yield server.url


@pytest.fixture(scope="session")
def secured():
    """The URL of a node that requires the tokens of `sign`."""
    access = {"secret": SECRET, "issuer": "app", "audience": "holdfast", "leeway": "0s"}
    with start_server(settings={f"access.jwt_{name}": value for name, value in access.items()}) as server:
        yield server.url


@pytest.fixture
def client(url):
    with Holdfast(url, timeout=TIMEOUT) as client:
        yield client


@pytest.fixture
def aclient(url):
    client = AsyncHoldfast(url, timeout=TIMEOUT)
    yield client
    asyncio.run(client.aclose())


@pytest.fixture
def proxy(url):
    with Proxy(url) as proxy:
        yield proxy


@pytest.fixture
def proxied(proxy):
    with Holdfast(proxy.url, wait_for_cluster=True) as client:
        yield client


@pytest.fixture
def name():
    """An unused name for a bucket or a subscription."""
    return uuid.uuid4().hex


@pytest.fixture
def stream(client, name):
    stream = client.stream(f"{name}/a")
    stream.create()
    return stream


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    report = yield
    # pytest-xdist cannot transfer a lone surrogate, which a test logs on purpose.
    report.sections = [(title, text.encode(errors="replace").decode()) for title, text in report.sections]
    return report

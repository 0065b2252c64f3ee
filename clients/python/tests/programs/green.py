"""Uses the blocking API as a gevent worker does. Arguments: a URL, an unused name, and when to patch."""

import sys

from gevent import monkey

url, name, patching = sys.argv[1:]
if patching == "before the import":
    monkey.patch_all()


def main() -> None:
    import asyncio
    import os
    import threading

    import gevent

    from holdfast import Holdfast, Job, Message

    client = Holdfast(url)
    if patching == "after the import":
        # As in `gunicorn --preload`.
        monkey.patch_all()

    def query(value: str) -> str:
        gevent.sleep(0.001)
        # Django rejects a query if it finds a running event loop.
        assert asyncio._get_running_loop() is None
        return value

    def relay(stream: str) -> None:
        responder = gevent.spawn(client.respond, stream, map(query, "abc"))
        assert "".join(query("".join(update.values)) for update in client.history(stream, heartbeat=0.2)) == "abc"
        assert responder.get().close_reason == "complete"

    gevent.joinall([gevent.spawn(relay, f"{name}/{number}") for number in range(20)], raise_error=True)
    assert asyncio.run(asyncio.sleep(0.01, "own loop")) == "own loop"

    def handle(message: Message, job: Job) -> None:
        client.respond(f"{name}/answer", lambda: query(message.value))
        stop.set()

    client.respond(name, ["question"], content_type="application/json")
    client.subscription(name).create(streams=[name], wake_stream=f"{name}/wake", start="earliest")
    client.work(name, handle, stop=(stop := threading.Event()))
    assert client.stream(f"{name}/answer").read() == ["question"]

    with gevent.Timeout(0.05, False):
        next(client.history(f"{name}/missing"))

    child = os.fork()
    relay(f"{name}/forked{child}")
    assert not child or os.waitpid(child, 0)[1] == 0
    client.close()


main()

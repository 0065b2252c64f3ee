"""Starts every call in a greenlet, and kills them all when its input ends. Arguments: a URL, and options to patch."""

import json
import sys

from gevent import monkey

url, options = sys.argv[1], json.loads(sys.argv[2])
if options is not None:
    monkey.patch_all(**options)


def main() -> None:
    import gevent
    import gevent.socket
    from calls import CALLS, call_blocking, options_of

    from holdfast import Holdfast

    clients = {name: Holdfast(f"{url}/{name}", **options_of(name)) for name in CALLS}
    greenlets = {name: gevent.spawn(call_blocking, name, client) for name, client in clients.items()}
    gevent.socket.wait_read(sys.stdin.fileno())
    gevent.killall(list(greenlets.values()))
    for name, greenlet in greenlets.items():
        assert isinstance(greenlet.get(), gevent.GreenletExit), name


main()

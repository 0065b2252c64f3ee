"""moto's server with atomic conditional puts.

moto checks whether a name is free and takes it in two steps, so that two concurrent puts may both succeed. S3 does not do that."""

import threading

from moto.s3 import responses
from moto.server import main

lock = threading.Lock()
put = responses.S3Response._key_response_put


def locked_put(self, *arguments, **named):
    with lock:
        return put(self, *arguments, **named)


responses.S3Response._key_response_put = locked_put
main()

"""Appends orders to a stream, each exactly once. Kill it at any moment and start it again: it resumes."""

import os
import time

from holdfast import Conflict, Holdfast

URL = os.environ.get("HOLDFAST_URL", "http://127.0.0.1:4437")

# Stands for rows of a table: the order with a number is the same in every run.
ORDERS = [{"number": number, "cents": 100 + number} for number in range(200)]

with Holdfast(URL, token=os.environ.get("HOLDFAST_TOKEN"), retry_time=float("inf")) as holdfast:
    stream = holdfast.stream("orders/python")
    stream.create()
    last = stream.read(last=1)
    for order in ORDERS[last[0]["number"] + 1 if last else 0 :]:
        try:
            stream.append(order, seq=f"{order['number']:010}")
        except Conflict as error:
            # The last request of the previous run may have arrived after the read.
            if error.code != "stream_seq_conflict":
                raise
        print(f"order {order['number']} is stored", flush=True)
        time.sleep(0.02)

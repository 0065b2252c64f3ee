"""Takes orders from a stream into a database, each exactly once. Kill it at any moment and start it again."""

import json
import os
import sqlite3

from holdfast import Holdfast

URL = os.environ.get("HOLDFAST_URL", "http://127.0.0.1:4437")

database = sqlite3.connect("orders.db")
database.execute("CREATE TABLE IF NOT EXISTS orders (number INTEGER PRIMARY KEY, cents INTEGER)")
database.execute("CREATE TABLE IF NOT EXISTS progress (position TEXT)")
saved = database.execute("SELECT position FROM progress").fetchone()

with Holdfast(URL, token=os.environ.get("HOLDFAST_TOKEN")) as holdfast:
    history = holdfast.history("orders/python", position=saved and json.loads(saved[0]))
    for update in history:
        if update.type != "messages":
            raise SystemExit(f"the stream was {update.type}, so orders may be missing")
        # Orders and position in one transaction: both are stored, or neither.
        with database:
            database.executemany("INSERT INTO orders VALUES (:number, :cents)", update.values)
            database.execute("DELETE FROM progress")
            database.execute("INSERT INTO progress VALUES (?)", (json.dumps(history.position),))
        print(f"{len(update.messages)} orders", flush=True)

"""A WSGI application for tests/servers/web.rs. It counts the requests for each path in a database."""

import os
import random
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing


def app(environ: dict[str, str], start: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    path = (environ["PATH_INFO"],)
    with closing(sqlite3.connect("visits.db", timeout=60)) as database, database:
        database.execute("create table if not exists visits (path)")
        database.execute("insert into visits values (?)", path)
        (count,) = database.execute("select count(*) from visits where path = ?", path).fetchone()
    body = f"{count}\n{os.getpid()} {random.random()} {time.time()}\n".encode()
    start("200 OK", [("Content-Length", str(len(body)))])
    return [body]

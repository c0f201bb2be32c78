"""A threaded HTTP server for tests/servers/web.rs."""

import random
import sys
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LENGTHS: dict[str, list[int]] = {}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        LENGTHS.setdefault(self.path, []).append(len(body))
        self.do_GET()

    def do_GET(self) -> None:
        lengths = LENGTHS.get(self.path, [])
        state = (uuid.uuid4(), random.random(), time.time(), object(), set("order"), threading.get_native_id())
        reply = f"{len(lengths)} {sum(lengths)}\n{state}\n".encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()

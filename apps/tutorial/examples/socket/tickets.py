#!/usr/bin/env python3
"""The tutorial's ticket service, behind a socket. docs/reference/byte-level-services.md defines the protocol."""

import socket
import struct

CALL = struct.Struct(">cQQQ")  # method, log index, log time in microseconds, length
RESULT = struct.Struct(">BQ")  # status, length
DONE, FAILED, NOT_A_READ = range(3)


class Tickets:
    """The replicated state."""

    last = 0

    def call(self, method: bytes, body: bytes) -> tuple[int, bytes]:
        """Returns the status and the body of the result."""
        if method == b"E" and body == b"take":
            self.last += 1
            return DONE, b"ticket %d" % self.last
        if method == b"Q":
            return (DONE, b"%d taken" % self.last) if body == b"count" else (NOT_A_READ, b"")
        if method == b"S":
            return DONE, self.last.to_bytes(8, "big")
        if method == b"R" and len(body) == 8:
            self.last = int.from_bytes(body, "big")
            return DONE, b""
        return FAILED, b"unknown command"


def main() -> None:
    """Answers calls until the node closes the socket."""
    tickets, node = Tickets(), socket.socket(fileno=0)
    calls = node.makefile("rb")
    while head := calls.read(CALL.size):
        method, _index, _time_us, length = CALL.unpack(head)
        status, body = tickets.call(method, calls.read(length))
        node.sendall(RESULT.pack(status, len(body)) + body)


if __name__ == "__main__":
    main()

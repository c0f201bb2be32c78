"""ctypes bindings for libhovercraft_c. See hovercraft.h."""

import ctypes
import os
from ctypes import POINTER, c_char_p, c_int, c_size_t, c_uint8, c_uint32, c_uint64, c_void_p
from pathlib import Path
from typing import Any


class Options(ctypes.Structure):
    _fields_ = [
        ("group", c_uint32),
        ("connect_timeout_ms", c_uint32),
        ("request_timeout_ms", c_uint32),
        ("open_max", c_uint32),
    ]


class Option(ctypes.Structure):
    _fields_ = [("name", c_char_p), ("value", c_char_p)]


class Outcome(ctypes.Structure):
    _fields_ = [
        ("tag", c_uint64),
        ("end", c_int),
        ("index", c_uint64),
        ("body", c_void_p),
        ("length", c_size_t),
        ("why", c_char_p),
    ]


class Subscription(ctypes.Structure):
    _fields_ = [
        ("stream", c_uint64),
        ("start", c_int),
        ("filter", c_int),
        ("index", c_uint64),
        ("cursor", c_uint8 * 40),
        ("key", c_char_p),
        ("key_length", c_size_t),
    ]


class Notification(ctypes.Structure):
    _fields_ = [
        ("kind", c_int),
        ("is_last", c_int),
        ("index", c_uint64),
        ("number", c_uint64),
        ("missed", c_uint64),
        ("key", c_void_p),
        ("key_length", c_size_t),
        ("body", c_void_p),
        ("length", c_size_t),
        ("cursor", c_uint8 * 40),
    ]


WRITE, READ = 0, 1
STALE_READ = -1  # Not a kind of the C API, which has separate functions for it.
DONE, FAILED, NOT_EXECUTED, UNKNOWN = range(4)
TAKEN, FULL, TOO_LONG = range(3)
OK, TIMEOUT = 0, 1
AFTER_INDEX, AFTER_CURSOR = 2, 3
EVENT, PROGRESS, GAP = range(3)


def load() -> ctypes.CDLL:
    """Loads the library from HOVERCRAFT_LIBRARY, else from the package directory, else from the system path."""
    beside = Path(__file__).with_name("libhovercraft_c.so")
    named = os.environ.get("HOVERCRAFT_LIBRARY")
    library = ctypes.CDLL(named or (str(beside) if beside.exists() else "libhovercraft_c.so"))
    functions: dict[str, tuple[Any, list[Any]]] = {
        "connect": (c_void_p, [c_char_p, POINTER(Options), ctypes.c_char_p, c_size_t]),
        "close": (None, [c_void_p]),
        "call": (c_int, [c_void_p, c_int, c_char_p, c_size_t, POINTER(Outcome)]),
        "submit": (c_int, [c_void_p, c_int, c_char_p, c_size_t, c_uint64]),
        "poll": (c_size_t, [c_void_p, c_uint32, POINTER(Outcome), c_size_t]),
        "fd": (c_int, [c_void_p]),
        "due_ms": (c_uint32, [c_void_p]),
    }
    # An older library lacks these, and still serves the other calls.
    if hasattr(library, "hovercraft_read_stale"):
        functions["read_stale"] = (c_int, [c_void_p, c_char_p, c_size_t, POINTER(Outcome)])
        functions["submit_stale_read"] = (c_int, [c_void_p, c_char_p, c_size_t, c_uint64])
    if hasattr(library, "hovercraft_connect_with"):
        functions["connect_with"] = (c_void_p, [c_char_p, POINTER(Option), c_size_t, c_char_p, c_size_t])
    if hasattr(library, "hovercraft_session_end"):
        functions["session_end"] = (c_char_p, [c_void_p])
    if hasattr(library, "hovercraft_cancel"):
        functions["cancel"] = (c_size_t, [c_void_p, c_uint64])
        functions["set_submit_timeout"] = (None, [c_void_p, c_uint32])
    if hasattr(library, "hovercraft_listen"):
        opening = (POINTER(Option), c_size_t, POINTER(c_void_p), c_char_p, c_size_t)
        functions["listen"] = (c_int, [c_char_p, POINTER(Subscription), *opening])
        functions["listener_next"] = (c_int, [c_void_p, c_uint32, POINTER(Notification)])
        functions["listener_error"] = (c_char_p, [c_void_p])
        functions["listener_fd"] = (c_int, [c_void_p])
        functions["listener_due_ms"] = (c_uint32, [c_void_p])
        functions["listener_close"] = (None, [c_void_p])
        functions["reader_open"] = (c_int, [c_char_p, *opening])
        functions["read_at_least"] = (c_int, [c_void_p, c_uint64, c_char_p, c_size_t, POINTER(Outcome)])
        functions["reader_close"] = (None, [c_void_p])
    for name, (result, arguments) in functions.items():
        function = getattr(library, f"hovercraft_{name}")
        function.restype, function.argtypes = result, arguments
    return library

"""Load the compiled form of native.c, if there is one.

It is built in the images, and in environments that were created with a compiler available. If NATIVE is None, callers
fall back to numpy. Calls into the library release the GIL.
"""

from __future__ import annotations

import ctypes
import hashlib
import sys
from pathlib import Path

LONG = 1024  # Bytes. A longer line is hashed with SHA-256, of which the first 8 bytes are used.

Numbers = ctypes.Array[ctypes.c_uint64]


_SOURCE = Path(__file__).with_suffix(".c")


def load(prefix: Path = Path(sys.prefix)) -> ctypes.CDLL | None:
    """Load the library built from the current native.c, or return None. Its file name contains the source's hash."""
    try:
        source_digest = hashlib.sha256(_SOURCE.read_bytes()).hexdigest()[:12]
        library = ctypes.CDLL(str(prefix / "lib" / "matriarch" / f"native-{source_digest}.so"))
    except OSError:
        return None
    size = ctypes.c_size_t
    numbers = ctypes.POINTER(ctypes.c_uint64)
    library.matriarch_rowsum.argtypes = [ctypes.c_void_p, size, numbers, numbers, ctypes.POINTER(size)]
    library.matriarch_rowsum.restype = size
    library.matriarch_mixed.argtypes = [numbers, size, numbers]
    library.matriarch_mixed.restype = None
    library.matriarch_copydata.argtypes = [
        ctypes.c_void_p, size, ctypes.POINTER(size), numbers, numbers, ctypes.POINTER(size)
    ]  # fmt: skip
    library.matriarch_copydata.restype = size
    library.matriarch_checksums.argtypes = [ctypes.c_void_p, size, ctypes.c_void_p, ctypes.c_void_p]
    library.matriarch_checksums.restype = None
    return library


NATIVE = load()

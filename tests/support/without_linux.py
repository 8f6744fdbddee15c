"""A Python that lacks what only Linux has, to stand in for macOS. The names come from mypy's copy of typeshed."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from types import SimpleNamespace

import mypy

_STUBS = {"os": "os/__init__", "socket": "_socket"} | {
    name: name for name in ("errno", "fcntl", "mmap", "resource", "select", "signal", "termios", "time")
}
_START_UP = """
import importlib, os, selectors, socket, sys

socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE  # as macOS calls it
for module, names in {names!r}.items():
    for name in names:
        vars(importlib.import_module(module)).pop(name, None)
importlib.reload(selectors)  # It has already chosen epoll.

def hide(*paths):
    for path in paths:
        if any(folder in f"{{path}}/" for folder in ("/proc/", "/sys/", "/dev/shm/")):
            raise FileNotFoundError(2, "No such file or directory", str(path))

def audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        hide(arguments[0])
    elif event == "subprocess.Popen":
        hide(*arguments[1])

def stat(path, *, real=os.stat, **options):
    hide(path)
    return real(path, **options)

sys.addaudithook(audit)
os.stat = stat
"""


@cache
def linux_only_names() -> dict[str, list[str]]:
    """Return the names that the standard library has on Linux and not on macOS, by module."""
    found = {}
    for module, stub in _STUBS.items():
        tree = ast.parse((Path(mypy.__file__).parent / "typeshed/stdlib" / f"{stub}.pyi").read_text())
        found[module] = sorted(set(_defined(tree.body, "linux")) - set(_defined(tree.body, "darwin")))
    return found


def _defined(body: list[ast.stmt], platform: str) -> Iterator[str]:
    system = SimpleNamespace(platform=platform, version_info=sys.version_info)
    for node in body:
        match node:
            case ast.If():
                applies = eval(ast.unparse(node.test), {"sys": system})
                yield from _defined(node.body if applies else node.orelse, platform)
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name) | ast.AnnAssign(target=ast.Name(id=name)):
                yield name
            case ast.Assign(targets=[ast.Name(id=name)]):
                yield name


def start_up_code() -> str:
    """Return code that removes those names, and hides /proc and /sys. It must run before any other import."""
    return _START_UP.format(names=linux_only_names())

"""No module that the command imports uses something that only Linux has, unless it checks for it or is listed here."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import grimp
import pytest

import matriarch
from tests.support.without_linux import linux_only_names

# These exist on macOS too, but differ there: sendfile needs a socket, and forking without exec is unsafe.
DIFFERENT = {"os.sendfile", "os.fork", "fcntl.ioctl", "concurrent.futures.ProcessPoolExecutor"}
LINUX_FOLDER = re.compile(r"(?:^|[ =])(/proc|/sys|/dev/shm)(?:/|$)")
LINUX_PROGRAMS = {"flock", "ionice", "nproc", "setpriv", "setsid", "sha256sum", "systemctl", "timeout", "xdg-open"}

# The uses whose fallback the check cannot see.
REVIEWED = {
    ("common.heap", "ctypes.CDLL"): "glibc's functions are called only if they exist",
    ("common.architecture", "/proc"): "OSError selects the architecture of the process",
    ("backup.postgresql.drill.account", "/proc"): "without it, the server keeps this process's user",
    ("backup.postgresql.logical.native", "ctypes.CDLL"): "without our library, NumPy does the work",
    ("backup.postgresql.recovery.file_writer", "ctypes.CDLL"): "sync_file_range is optional",
    ("backup.postgresql.recovery.restore", "ctypes.CDLL"): "syncfs is optional, and fsync follows",
    ("backup.postgresql.recovery.reuse", "fcntl.ioctl"): "OSError selects copying",
    ("backup.postgresql.subprocesses", "fcntl.ioctl"): "FIONREAD is portable",
    ("backup.postgresql.wal_archive.main", "/proc"): "the OOM score is optional",
    ("common.stalls", "/proc"): "only reported progress extends the deadline",
    ("common.volume_usage", "/proc"): "the file system's type is unknown, so no rule for a type applies",
    ("insights.sqlite.processes", "/proc"): "the list is empty, and a note explains that",
}


def unguarded(source: str) -> set[str]:
    """A use is guarded if its function tests sys.platform, hasattr for that name, or is_dir for that folder."""
    tree = ast.parse(source)
    names = DIFFERENT | {f"{module}.{name}" for module, found in linux_only_names().items() for name in found}
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    found = set()
    for scope in _scopes(tree):
        uses = {use for node in ast.walk(scope) for use in _uses(node, names, is_docstring=node in docstrings)}
        found |= {use for use in uses if not _is_guarded(use, scope)}
    return found


def _scopes(tree: ast.Module) -> Iterator[ast.stmt]:
    """Yield the top-level statements, with the members of a class in place of the class."""
    for statement in tree.body:
        if isinstance(statement, ast.ClassDef):
            yield from statement.body
        else:
            yield statement


def _is_guarded(use: str, scope: ast.stmt) -> bool:
    module, _, name = use.rpartition(".")
    guards = (r"sys\.platform", rf"hasattr\({module}, '{name}'\)", rf"Path\('{use}[^']*'\)\.is_dir\(\)")
    source = ast.unparse(scope)
    return any(re.search(guard, source) for guard in guards)


def _uses(node: ast.AST, names: set[str], *, is_docstring: bool) -> Iterator[str]:
    match node:
        case ast.Attribute(value=ast.Name(id=module), attr=name):
            yield from names & {f"{module}.{name}"}
        case ast.Call(func=ast.Attribute(attr="CDLL")):
            yield "ctypes.CDLL"
        case ast.ImportFrom(module=str(module)):
            yield from names & {f"{module}.{alias.name}" for alias in node.names}
            yield from {"multiprocessing"} & {module.partition(".")[0]}
        case ast.Import():
            yield from {"multiprocessing"} & {alias.name.partition(".")[0] for alias in node.names}
        case ast.Constant(value=str(text)) if not is_docstring:
            yield from LINUX_FOLDER.findall(text)
        case ast.Call(
            func=ast.Attribute(value=ast.Name(id="subprocess")) | ast.Attribute(attr="create_subprocess_exec"),
            args=[ast.List(elts=[ast.Constant(value=str(program)), *_]) | ast.Constant(value=str(program)), *_],
        ):
            yield from LINUX_PROGRAMS & {program}


def test_the_command_has_a_fallback_for_each_use() -> None:
    graph = grimp.build_graph("matriarch", cache_dir=None)
    modules = graph.find_upstream_modules("matriarch.cli", as_package=True) | graph.find_descendants("matriarch.cli")
    root = Path(matriarch.__file__).parent
    found = set()
    for module in (name.removeprefix("matriarch").lstrip(".") for name in modules):
        path = root / module.replace(".", "/")
        source = (path / "__init__.py" if path.is_dir() else path.with_suffix(".py")).read_text()
        found |= {(module, use) for use in unguarded(source)}
    assert found == REVIEWED.keys()


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("def f(): return os.memfd_create('x')", {"os.memfd_create"}),
        ("def f(): return hasattr(os, 'memfd_create') and os.memfd_create('x') and os.O_TMPFILE", {"os.O_TMPFILE"}),
        ("from socket import TCP_NODELAY, TCP_USER_TIMEOUT", {"socket.TCP_USER_TIMEOUT"}),
        ("class C:\n def f(): return sys.platform\n def g(n): return f'--list=/proc/self/fd/{n}'", {"/proc"}),
        ("import multiprocessing\nsubprocess.run(['timeout', '1', 'ls'])", {"multiprocessing", "timeout"}),
        ("def f():\n 'Needs no /proc/self.'\n if sys.version: os.fsync(1)", set()),
    ],
)
def test_the_check_finds_a_new_use(source: str, expected: set[str]) -> None:
    assert unguarded(source) == expected

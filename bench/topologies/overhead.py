"""Measure multi-primary and sharded clusters beside the same engines set up by hand.

    python3 bench/topologies/overhead.py

The members are PostgreSQL servers on this machine, without Kubernetes. Progress goes to stderr, and the last line of
stdout is one JSON object. Citus is measured only if MATRIARCH_CITUS_IMAGE names a local image that has it.
"""

from __future__ import annotations

import sys
from pathlib import Path

if not __package__:  # run as a file, possibly by a Python without the dependencies
    sys.path[0] = str(Path(__file__).resolve().parents[2])
    from bench.environment import enter

    enter("bench.topologies.overhead")

import argparse
import contextlib
import json
from collections.abc import Callable
from typing import Any

from bench.common.commandline import AbortCatcher
from bench.common.contenders import machine, revision
from bench.topologies import citus, fdw, pglogical

ENGINES: dict[str, Callable[[], dict[str, Any]]] = {
    "fdw": fdw.measure,
    "pglogical": pglogical.measure,
    "citus": citus.measure,
    "citus-unlisted": citus.measure_unlisted,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--engine", choices=ENGINES, help="measure only this engine")
    args = parser.parse_args()
    results: dict[str, Any] = {"machine": machine(), "revision": revision()}
    with AbortCatcher("topologies") as ended, contextlib.redirect_stdout(sys.stderr):
        for name in [args.engine] if args.engine else ENGINES:
            results[name] = ENGINES[name]()
    print(json.dumps({**results, **ended.why}))
    return ended.code


if __name__ == "__main__":
    sys.exit(main())

"""Tests that parse source code must not depend on the garbage that earlier tests leave behind."""

import ast
import gc

import pytest


def test_parse_survives_a_finalizer_that_also_parses():
    parsed = []

    class Cycle:
        def __init__(self):
            self.itself = self

        def __del__(self):  # as asyncio does when it logs the traceback of a failed task
            parsed.append(ast.parse("a + b"))

    gc.collect()
    Cycle()
    assert len(ast.parse("x = f(1)\n" * 2000).body) == 2000
    gc.collect()
    assert len(parsed) == 1


def test_garbage_collection_resumes_after_a_syntax_error():
    with pytest.raises(SyntaxError):
        ast.parse("(")
    assert gc.isenabled()

"""Shorten the start of commands that only send a few requests to the API server. Imports take most of their time."""

from __future__ import annotations

import gc
import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

_CA_BUNDLE = "SSL_CERT_FILE"


@contextmanager
def api_client_imports() -> Iterator[None]:
    """Import without garbage collections, and without the bundle of public CAs, which aiohttp would parse twice.

    aiohttp's default TLS context may then trust no server, so a command that sends notifications must not use this.
    The API server's context is created later, from the kubeconfig.
    """
    bundle = os.environ.get(_CA_BUNDLE)
    os.environ[_CA_BUNDLE] = os.devnull
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        if bundle is None:
            del os.environ[_CA_BUNDLE]
        else:
            os.environ[_CA_BUNDLE] = bundle


def skip_needless_validation(parameters: Iterable[Any]) -> None:
    """Keep Typer from importing Pydantic only to validate strings, which takes a sixth of the time of `status`."""
    for parameter in parameters:
        declared = getattr(parameter, "type_descriptor", None)  # Typer does not document it.
        if getattr(declared, "annotation", None) is str and parameter.callback is None:
            parameter.process_value = partial(_process_string, parameter)
        elif parameter.name == "help":
            parameter.default = False  # Typer would validate None.


def _process_string(parameter: Any, ctx: Any, value: object) -> object:
    is_omitted = value is None and not parameter.required
    if is_omitted or isinstance(value, str):
        return value
    return type(parameter).process_value(parameter, ctx, value)

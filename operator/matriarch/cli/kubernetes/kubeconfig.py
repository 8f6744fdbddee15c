"""The kubeconfig and context that the command line selects. Every connection to Kubernetes starts here.

The choice is ambient, like $KUBECONFIG, so that no call can miss it and reach another cluster than the user named.
Nothing heavy is imported until a connection is made.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import AsyncIterator, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING

from matriarch.common.errors import Refused

if TYPE_CHECKING:
    from matriarch.cli.kubernetes.pod_client import PodClient


@dataclass(frozen=True, slots=True)
class KubeconfigChoice:
    """The values of --kubeconfig, --context and --namespace. None selects the same default as in kubectl."""

    file: str | None = None
    context: str | None = None
    namespace: str | None = None
    command: str = ""
    argument: str | None = None  # the word that was read as the name of a resource


_choice: ContextVar[KubeconfigChoice] = ContextVar("kubeconfig choice")


@contextlib.contextmanager
def using(choice: KubeconfigChoice) -> Iterator[None]:
    token = _choice.set(choice)
    try:
        yield
    finally:
        _choice.reset(token)


def chosen() -> KubeconfigChoice:
    return _choice.get(KubeconfigChoice())


@contextlib.asynccontextmanager
async def connect(context: str | None = None) -> AsyncIterator[PodClient]:
    """Yield a client for the chosen context, or for another `context` of the chosen kubeconfig."""
    from matriarch.cli.kubernetes.pod_client import PodClient

    choice = chosen()
    try:
        kube = PodClient.connect(kubeconfig=choice.file, context=context or choice.context)
    except Refused as error:
        has_chosen_kubernetes = choice.file or choice.context or choice.namespace
        if error.reason != "NoKubeconfig" or choice.argument is None or has_chosen_kubernetes:
            raise
        from matriarch.cli.stray_words import advise

        raise Refused(f"{advise(choice.command, choice.argument)} {error}", reason=error.reason) from None
    try:
        yield kube
    finally:
        await kube.close()


def kubectl(namespace: str | None = None) -> str:
    """Return the start of a kubectl command for a message. It addresses the same cluster and namespace."""
    choice = chosen()
    options = {"--kubeconfig": choice.file, "--context": choice.context, "-n": namespace or choice.namespace}
    return shlex.join(["kubectl", *(word for flag, value in options.items() if value for word in (flag, value))])

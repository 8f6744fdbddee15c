"""Run a kubeconfig's exec credential plugin with the official `kubernetes` package."""

from __future__ import annotations

import base64
import sys
import threading
from collections.abc import Mapping
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from kubernetes.config import ConfigException
from kubernetes.config.exec_provider import ExecProvider
from kubernetes.config.kube_config import ConfigNode

from matriarch.common.errors import Refused, Unavailable

_PLUGIN_TIMEOUT = 30.0  # seconds
_INTERACTIVE_PLUGIN_TIMEOUT = 300.0  # on a terminal, the user may have to log in with a browser
_MALFORMED = (ConfigException, AttributeError, KeyError, TypeError, ValueError)


def run_plugin(plugin: Mapping[str, Any], cluster: Mapping[str, Any], folder: Path) -> dict[str, str]:
    """Return the plugin's credentials as fields of a kubeconfig user. Raises ValueError if its entry is incomplete."""
    command = str(folder / plugin["command"]) if "/" in plugin["command"] else plugin["command"]
    entry = ConfigNode("exec", {**plugin, "command": command})
    try:
        provider = ExecProvider(entry, None, ConfigNode("cluster", dict(cluster)))
    except ConfigException:  # Its message can quote the plugin's environment.
        raise ValueError("the exec entry is incomplete") from None
    result: Future[Any] = Future()

    def run() -> None:
        try:
            result.set_result(provider.run())
        except Exception as error:  # noqa: BLE001 - raised again in the waiting thread
            result.set_exception(error)

    # The package waits for the plugin without a time limit. A daemon thread does not delay our exit.
    threading.Thread(target=run, name="credential plugin", daemon=True).start()
    timeout = _INTERACTIVE_PLUGIN_TIMEOUT if sys.stdout.isatty() else _PLUGIN_TIMEOUT
    try:
        status = result.result(timeout)
    except TimeoutError:
        raise Unavailable(f"The credential plugin {command} did not finish within {timeout:.0f} s.") from None
    except (OSError, *_MALFORMED) as error:  # these quote the plugin's stderr, but never its credentials
        raise Unavailable(f"The credential plugin {command} failed: {error}") from None
    status = status if isinstance(status, dict) else {}
    fields = {"token": status["token"]} if status.get("token") else {}
    if status.get("clientCertificateData") and status.get("clientKeyData"):
        fields["client-certificate-data"] = base64.b64encode(status["clientCertificateData"].encode()).decode()
        fields["client-key-data"] = base64.b64encode(status["clientKeyData"].encode()).decode()
    if not fields:
        raise Refused(f"The credential plugin {command} returned neither a token nor a client certificate and key.")
    return fields

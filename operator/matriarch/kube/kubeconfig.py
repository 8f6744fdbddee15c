"""Load a kubeconfig with the official `kubernetes` package.

Only the CLI and processes outside a Pod import this module, because the images do not contain the package. Its loader
differs from kubectl in ways that would silently change the cluster or the identity, and this module corrects those
(docs/decisions/kubernetes-client.md lists them). The package's error messages can quote credentials, so they are never
shown.
"""

from __future__ import annotations

import base64
import ssl
import sys
import tempfile
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml
from kubernetes.client import Configuration
from kubernetes.config import ConfigException
from kubernetes.config.exec_provider import ExecProvider
from kubernetes.config.kube_config import ConfigNode, KubeConfigLoader, KubeConfigMerger

from matriarch.common.errors import Refused, Unavailable

_PLUGIN_TIMEOUT = 30.0  # seconds
_INTERACTIVE_PLUGIN_TIMEOUT = 300.0  # on a terminal, the user may have to log in with a browser
_MALFORMED = (ConfigException, AttributeError, KeyError, TypeError, ValueError)


@dataclass(frozen=True, slots=True, kw_only=True)
class KubeContext:
    """The server and the identity of one context."""

    server: str
    namespace: str
    tls: ssl.SSLContext | None
    server_name: str | None
    proxy: str | None = field(repr=False)
    by_certificate: bool
    authorization: str | None = field(repr=False)
    token_file: Path | None
    renew: Callable[[], str | None] | None
    """Runs the credential plugin again and returns the new Authorization header. Blocks."""
    impersonation: tuple[tuple[str, str], ...]
    """Headers for every request."""


@dataclass(frozen=True, slots=True)
class _Entry:
    """A cluster, user or context. Its paths are relative to the directory of the file that defines it."""

    fields: dict[str, Any] = field(repr=False)
    folder: Path


def load_context(paths: Sequence[Path], name: str | None) -> KubeContext:
    """Merge the files as kubectl does and log in to the named context, by default the current one.

    Raises:
        Refused: the files are missing or invalid, or ask for something that is not supported.
        Unavailable: the credential plugin failed.
    """
    merger = _merge(paths)
    origin = ", ".join(merger.config_files) or ", ".join(map(str, paths))
    # The package takes the current context of the last file, and kubectl that of the first.
    current_contexts = (file.get("current-context") for file in merger.config_files.values())
    name = name or next(filter(None, current_contexts), None)
    if not name:
        raise Refused(f"{origin} names no current-context: choose one with `kubectl config use-context`.")

    def entry(section: str, wanted: object) -> _Entry:
        node = merger.config[section].get_with_name(wanted, safe=True) if merger.config else None
        if node is None:  # the package would continue anonymously if the user is missing
            raise Refused(f"{origin} has no entry {wanted!r} under {section}.")
        fields = node.value.get(section.removesuffix("s")) or {}
        return _Entry({key: value for key, value in fields.items() if value}, Path(node.path).absolute().parent)

    problem = f"The context {name!r} of {origin} can't be used"
    try:
        context = entry("contexts", name).fields
        cluster = entry("clusters", context.get("cluster", ""))
        user = entry("users", context["user"]) if "user" in context else _Entry({}, Path())
        if reason := _unsupported(cluster.fields, user.fields):
            raise Refused(f"{problem}: {reason}.")
        return _log_in(cluster, user, str(context.get("namespace", "default")))
    except OSError as error:  # includes ssl.SSLError
        cause = f"{error.filename}: {error.strerror}" if error.filename else error.strerror
        raise Refused(f"{problem}: {cause}.") from None
    except _MALFORMED:
        raise Refused(f"{problem}: a field is missing or malformed. Check it with `kubectl config view`.") from None


def _merge(paths: Sequence[Path]) -> Any:
    """Merge the kubeconfig files. Missing and empty files are skipped, as long as one file exists."""
    existing = [path for path in paths if path.exists()]
    if not existing:
        raise Refused(f"No kubeconfig was found: there is no file {' or '.join(map(str, paths))}; set KUBECONFIG.")
    merger = KubeConfigMerger("")
    for path in existing:
        try:
            merger.load_config(str(path))
        except OSError as error:
            raise Refused(f"The kubeconfig {path} can't be read: {error.strerror}.") from None
        except yaml.YAMLError as error:
            mark = getattr(error, "problem_mark", None)
            where = f" in line {mark.line + 1}" if mark is not None else ""
            raise Refused(f"The kubeconfig {path} is not valid YAML: there is an error{where}.") from None
        except _MALFORMED as error:
            # The package has no separate exception type for an empty file.
            if isinstance(error, ConfigException) and str(error).endswith("file is empty"):
                continue
            raise Refused(
                f"{path} is not a kubeconfig: it needs lists of named clusters, users and contexts."
            ) from None
    return merger


def _unsupported(cluster: Mapping[str, Any], user: Mapping[str, Any]) -> str | None:
    """Return why the entries cannot be honoured, or None."""
    if "server" not in cluster:
        return "its cluster has no server"
    if not cluster.get("proxy-url", "http://").startswith(("http://", "https://")):
        return "proxy-url must be an http:// or https:// address; SOCKS is not supported"
    if "auth-provider" in user:
        # The package skips providers that it does not know, and refreshes OIDC tokens without verifying TLS.
        return "auth-provider is not supported; use an exec credential plugin, such as kubelogin for OIDC"
    if "as" not in user and user.keys() & {"as-uid", "as-groups", "as-user-extra"}:
        return "as-uid, as-groups and as-user-extra need a user name in `as`"
    if _has(user, "client-certificate") and not _has(user, "client-key"):
        return "client-certificate needs a client-key"
    if ("username" in user) != ("password" in user):
        return "username and password must be set together"
    return None


def _has(fields: Mapping[str, Any], key: str) -> bool:
    return key in fields or f"{key}-data" in fields


def _log_in(cluster: _Entry, user: _Entry, namespace: str) -> KubeContext:
    impersonation = _impersonation_headers(user.fields)
    login = _with_absolute_paths(user, "client-certificate", "client-key")
    # The package reads a token file only once, and carries on without credentials when a plugin fails.
    token_file = login.pop("tokenFile", None)
    plugin = login.pop("exec", None)
    uses_plugin = plugin is not None and token_file is None and "token" not in login
    if uses_plugin:
        login = _run_plugin(plugin, cluster, user.folder) | login

    def renew() -> str | None:
        token = _run_plugin(plugin, cluster, user.folder).get("token")
        return f"Bearer {token}" if token else None

    document = {
        "clusters": [{"name": "chosen", "cluster": _with_absolute_paths(cluster, "certificate-authority")}],
        "users": [{"name": "chosen", "user": login}],
        "contexts": [{"name": "chosen", "context": {"cluster": "chosen", "user": "chosen"}}],
    }
    loaded = Configuration()
    with tempfile.TemporaryDirectory(prefix="matriarch-") as folder:  # the package writes inline keys to files
        KubeConfigLoader(document, active_context="chosen", temp_file_path=folder).load_and_set(loaded)
        tls = _tls_context(loaded) if loaded.host.startswith("https") else None
    return KubeContext(
        server=loaded.host,
        namespace=namespace,
        tls=tls,
        server_name=loaded.tls_server_name,
        proxy=cluster.fields.get("proxy-url"),  # `loaded.proxy` may come from the environment, regardless of NO_PROXY.
        by_certificate=_has(login, "client-certificate"),
        authorization=loaded.api_key.get("BearerToken"),
        token_file=user.folder / token_file if token_file else None,
        renew=renew if uses_plugin else None,
        impersonation=impersonation,
    )


def _with_absolute_paths(entry: _Entry, *keys: str) -> dict[str, Any]:
    """Return the fields with absolute paths. Raise FileNotFoundError for a missing file without inline data."""
    files = (key for key in keys if key in entry.fields and f"{key}-data" not in entry.fields)
    return entry.fields | {key: str((entry.folder / entry.fields[key]).resolve(strict=True)) for key in files}


def _tls_context(loaded: Any) -> ssl.SSLContext:
    tls = ssl.create_default_context(cafile=loaded.ssl_ca_cert)
    if not loaded.verify_ssl:
        tls.check_hostname = False
        tls.verify_mode = ssl.CERT_NONE
    if loaded.cert_file:
        tls.load_cert_chain(loaded.cert_file, loaded.key_file)
    return tls


def _impersonation_headers(user: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    """Build the impersonation headers, which the package ignores. Raise TypeError for a field of the wrong type."""
    headers = {
        "Impersonate-User": [user["as"]] if "as" in user else [],
        "Impersonate-Uid": [user["as-uid"]] if "as-uid" in user else [],
        "Impersonate-Group": user.get("as-groups", []),
    }
    for key, values in user.get("as-user-extra", {}).items():
        headers[f"Impersonate-Extra-{quote(key, safe='')}"] = values
    for values in headers.values():
        if not isinstance(values, list) or not all(isinstance(value, str) for value in values):
            raise TypeError("impersonation fields must be strings")
    return tuple((name, value) for name, values in headers.items() for value in values)


def _run_plugin(plugin: Mapping[str, Any], cluster: _Entry, folder: Path) -> dict[str, str]:
    """Run an exec credential plugin and return its credentials as fields of a kubeconfig user."""
    command = str(folder / plugin["command"]) if "/" in plugin["command"] else plugin["command"]
    provider = ExecProvider(
        ConfigNode("exec", {**plugin, "command": command}), None, ConfigNode("cluster", dict(cluster.fields))
    )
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

"""The connection pool of the stores whose client libraries use `requests`."""

from __future__ import annotations

from typing import Any

from requests.adapters import HTTPAdapter
from urllib3.util import create_urllib3_context

from matriarch.common.x509 import relax_x509_checks


class StoreAdapter(HTTPAdapter):  # type: ignore[misc] # the library is untyped
    """Accepts common private CAs. urllib3 loads the request's CA file into the context."""

    def __init__(self, connections: int) -> None:
        super().__init__(pool_connections=2, pool_maxsize=connections)
        self._tls = relax_x509_checks(create_urllib3_context())

    def build_connection_pool_key_attributes(self, *args: Any, **kwargs: Any) -> Any:
        host, pool = super().build_connection_pool_key_attributes(*args, **kwargs)
        return host, {**pool, "ssl_context": self._tls}

"""The demotion token, which records where one cluster stopped writing for good and where another may continue.

The token names the shutdown checkpoint of the demoted cluster. A standby that has replayed that record has every write
that the cluster ever acknowledged, so a promotion with a token loses nothing. The token is not a secret. Its checksum
only detects an incomplete copy.
"""

from __future__ import annotations

import base64
import binascii
import json
import re
from dataclasses import dataclass
from typing import Any

from matriarch.common.digests import short_digest
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.postgres.timeline import WalPosition

PREFIX = "mt1"
"""The prefix of the text form, which includes the format version."""
MAX_LENGTH = 1024
MAX_CAS = 3
"""A cluster has one CA, or two or three during a CA rotation."""


@dataclass(frozen=True, slots=True)
class Token:
    """The content of a demotion token.

    `lsn` is where the shutdown checkpoint record begins. `claimed` is the highest timeline number that the cluster ever
    claimed, and the next timeline starts above it. `cluster` and `nonce` distinguish two demotions.

    `successor_host` is the address of the only cluster that may be promoted. `successor_ca_ids` identifies that
    cluster's CAs, by which it recognizes itself, since each cluster has its own. Both are empty if that cluster is
    unknown.
    """

    system_identifier: str
    timeline: int
    lsn: int
    claimed: int
    cluster: str
    nonce: str
    successor_host: str = ""
    successor_ca_ids: tuple[str, ...] = ()

    @property
    def position(self) -> WalPosition:
        return WalPosition(self.timeline, self.lsn)


def encode(token: Token) -> str:
    """Return the token as `mt1.<content>.<checksum>`, whose parts contain only letters, digits, `-` and `_`."""
    doc = {
        "system": token.system_identifier,
        "timeline": token.timeline,
        "lsn": format_lsn(token.lsn),
        "claimed": token.claimed,
        "cluster": token.cluster,
        "nonce": token.nonce,
        **({"heir": token.successor_host, "heirs": list(token.successor_ca_ids)} if token.successor_ca_ids else {}),
    }
    content = base64.urlsafe_b64encode(json.dumps(doc, sort_keys=True, separators=(",", ":")).encode()).rstrip(b"=")
    return f"{PREFIX}.{content.decode()}.{_checksum(content.decode())}"


def decode(text: str) -> Token:
    """Parse the output of `encode`, ignoring any whitespace that copying added.

    Raises:
        ValueError: The text is not a token, or is incomplete. The message is meant for the user who set it.
    """
    parts = "".join(text.split()).split(".")
    if len(parts) != 3 or parts[0] != PREFIX:
        raise ValueError(f"it is not a demotion token, which begins with {PREFIX}.")
    if parts[2] != _checksum(parts[1]):
        raise ValueError("its checksum is wrong, so it was truncated or altered")
    try:
        doc: Any = json.loads(base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4)))
        return Token(
            system_identifier=str(doc["system"]),
            timeline=int(doc["timeline"]),
            lsn=parse_lsn(doc["lsn"]),
            claimed=int(doc["claimed"]),
            cluster=str(doc["cluster"]),
            nonce=str(doc["nonce"]),
            successor_host=str(doc.get("heir", "")),
            successor_ca_ids=tuple(map(str, doc.get("heirs", ()))),
        )
    except (binascii.Error, KeyError, TypeError, ValueError) as e:
        raise ValueError(f"its content can't be read: {e}") from e


def authorities(bundle: str) -> tuple[str, ...]:
    """Return the fingerprints by which a token identifies the certificates of a `ca.crt`.

    The result is empty if the bundle has more certificates than one cluster would. A public CA or a system trust store
    does not identify a cluster.
    """
    bodies = re.findall(r"-----BEGIN CERTIFICATE-----([^-]+)-----END CERTIFICATE-----", bundle)
    if len(bodies) > MAX_CAS:
        return ()
    return tuple(sorted({short_digest("".join(text.split())) for text in bodies}))


def digest(text: str) -> str:
    """Return the digest under which a spent token is remembered."""
    return short_digest("".join(text.split()), length=24)


def _checksum(content: str) -> str:
    return short_digest(content, length=8)

"""Accept the same certificates as curl, libpq and kubectl."""

from __future__ import annotations

import ssl


def relax_x509_checks(tls: ssl.SSLContext) -> ssl.SSLContext:
    """Turn off strict X.509 checks, which Python enables by default from 3.13.

    They reject a CA without a key usage, as `openssl req -x509` creates it, and Amazon EKS certificates, which have no
    Authority Key Identifier. The issuer, host name and validity dates are still verified.
    """
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return tls

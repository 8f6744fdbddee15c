"""Tell the email addresses that a scrub has missed from those that it keeps on purpose. Pure.

Other text is not judged here. A column that mostly stays the same may hold settings or public posts, but an address
always belongs to someone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

FEW_ADDRESSES = 5
"""So many may be test accounts, or the site's own senders."""
STAFF_SHARE = 0.05
"""The share of a column that may be staff accounts with private addresses."""


def count_skipped(kept: Collection[str], replaced: Collection[str], sampled: int, script: str) -> int:
    """Return how many of a scrubbed column's `kept` addresses were probably missed, or 0."""
    replaced_domains = set(map(_domain, replaced))
    kept_by_domain = Counter(map(_domain, kept))
    spared = kept_by_domain.keys() - replaced_domains

    # The script names its placeholders' domain, which an earlier scrub may have left, and often that of the staff.
    intended = {domain for domain in spared if domain in script}
    if spared and len(kept) <= len(replaced):  # Staff are a minority with a domain of their own.
        intended.add(max(sorted(spared), key=kept_by_domain.__getitem__))

    skipped = sum(count for domain, count in kept_by_domain.items() if domain not in intended)
    return skipped if skipped > max(FEW_ADDRESSES, sampled * STAFF_SHARE) else 0


def count_repeated(addresses: Collection[str], script: str) -> int:
    """Return how many addresses of deleted rows another column has, or 0 if they may be meant to stay."""
    repeated = sum(_domain(address) not in script for address in addresses)
    return repeated if repeated > FEW_ADDRESSES else 0


def _domain(address: str) -> str:
    return address[address.rindex("@") :]

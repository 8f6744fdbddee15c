"""Turn a seed into a history. Pure."""

from __future__ import annotations

import itertools
import random

from tests.histories.history import CLUSTER, POSTGRESQL, SQLITE, History

# The weight of each event. A word such as `a|b` is a choice, and STORE is one of the history's stores.
_BOTH = {
    "write 0|20|50": 12,
    "ddl create|alter|drop": 4,
    "deploy keep|rollback": 4,
    "lose_database drop": 2,
    "restart_database clean|crash": 3,
    "backup logical|rest": 4,
    "expire policy": 7,
    "expire newest": 1,
    "rotate_key": 2,
    "acknowledge_loss": 2,
    "look verify|drill|doctor|drill_without_space": 4,
    "restore command latest|time|backup place|table": 6,
    "restore command backup copy": 1,  # Law 1 makes the other copies.
    "restore rest latest|backup place": 4,
    "start_serve": 5,
    "stop_serve": 2,
    "kill_serve": 2,
    "pause_serve": 2,
    "new_machine lost|retired same_path|other_path": 2,
    "days 1|2|3|8": 12,
    "outage STORE down|silent": 3,
    "damage corrupt|delete changes 0|1|3 STORE wait|verify|drill": 3,
    "damage corrupt|delete backup|manifest 0|1 STORE wait|verify|drill": 2,
    "damage delete everything 0 STORE wait": 0.5,
}
_BY_ENGINE = {
    SQLITE: {"lose_database corrupt": 1, "restore rest backup copy": 1},
    POSTGRESQL: {
        "checkpoint": 3,
        "undo": 2,
        "at_upload crash|kill|lose_store before|during|after STORE": 4,
        "damage corrupt|delete slice 0|1 STORE wait|verify|drill": 1.5,
        "backup physical": 1,
        "restore command backup directory": 1,
        "damage corrupt|delete base 0|5 STORE wait|verify|drill": 1,
    },
}
_WITH_TWO_STORES = {"outage STORE down|silent restore": 1}
_CLUSTER = {
    "write": 14,
    "ddl create|alter|drop": 6,
    "failover": 4,
    "switchover": 3,
    "at_upload failover|rebuild|lose_store before|during|after": 3,
    "edit setting|restart|instances": 3,
    "backup logical|physical|incremental|incremental": 6,
    "schedule often|rarely": 1,
    "delete_backup_resources": 1,
    "drill": 0.7,
    "rotate_passwords": 1.5,
    "hibernate": 1.5,
    "fill_volumes": 1.2,
    "outage quiet|failover": 1.2,
    "restore resource|command|store latest|time|backup copy": 1.5,  # Every tenth step makes another.
    "restore resource|command latest|time|backup place": 1.7,
    "apply_again kept|lost": 1.5,
    "acknowledge_loss": 1,
    "damage delete everything|base|manifest|changes": 2.5,
    "damage corrupt base|changes": 0.7,
    "damage deny reads": 0.5,
}


def generate(engine: str, seed: int, steps: int) -> History:
    """A longer history of the same seed begins with the shorter one."""
    chance = random.Random(f"{engine} {seed}")
    stores = chance.choice([("folder",), ("bucket",), ("folder", "bucket")])
    retention_days = chance.choice([2, 3, 7])
    if engine == CLUSTER:
        stores = ("bucket",)
    usual = _usual_weights(engine, stores)
    # Some faults need many events of one kind, and none of another. So each seed has its own mix.
    factors = [0.5, 1, 1.5] if engine == CLUSTER else [0.1, 1, 1, 3]  # A cluster's slow events must stay rare.
    weights = [weight * chance.choice(factors) for weight in usual.values()]
    if seed % 2 == 0:  # Damage excuses some failures, and suspends retention.
        weights = [0 if _is_damage(pattern) else weight for pattern, weight in zip(usual, weights, strict=True)]
    events = []
    for _ in range(steps):
        (pattern,) = chance.choices(list(usual), weights)
        words = pattern.replace("STORE", "|".join(stores)).split()
        events.append(" ".join(chance.choice(word.split("|")) for word in words))
    return History(engine, stores, retention_days, tuple(events))


def _usual_weights(engine: str, stores: tuple[str, ...]) -> dict[str, float]:
    if engine == CLUSTER:
        return _CLUSTER
    return _BOTH | _BY_ENGINE[engine] | (_WITH_TWO_STORES if len(stores) > 1 else {})


def _is_damage(pattern: str) -> bool:
    return pattern.startswith(("damage", "lose_database corrupt"))


def all_kinds(engine: str) -> set[str]:
    """Return the kinds of event that a search should cover."""
    patterns = _usual_weights(engine, ("folder", "bucket"))
    choices = ([word.split("|") for word in pattern.split()] for pattern in patterns)
    return {kind_of(" ".join(words)) for choice in choices for words in itertools.product(*choice)}


def kind_of(event: str) -> str:
    """Leave out numbers, the store, and what follows damage."""
    words = event.split()[:3] if event.startswith("damage") else event.split()
    return " ".join(word for word in words if not word.isdigit() and word not in ("STORE", "folder", "bucket"))

"""Replication and replica cluster settings that the API server refuses."""

from __future__ import annotations

from tests.specs.api_manifests import DEMOTION_TOKEN, GCS, REPLICA, SOURCE_ARCHIVE, InvalidManifest, invalid_cluster

CASCADING_STRAY = (
    "cascading names an instance that this cluster does not have, or the requested primary: name <cluster>-1 to"
    " <cluster>-<instances>, and not spec.primary"
)

CASCADING_TOO_MANY = (
    "too many instances cascade: the primary needs sync.number replicas (at least one) that are neither cascading nor"
    " delayed, because those acknowledge no commits and are never promoted; raise instances or cascade fewer"
)

CASCADING_CHAINED = (
    "a cascading replica must stream from a voter: its upstream cannot be itself, another cascading replica or a"
    " delayed one, and a delayed replica cannot cascade; name another upstream, or none"
)

REPLICATION: tuple[InvalidManifest, ...] = (
    invalid_cluster(
        "async with a number",
        {"replication": {"sync": {"mode": "async", "number": 1}}},
        "spec.replication.sync.mode",
        "sync.mode async waits for no replica: remove number and durability, or set mode: quorum",
    ),
    invalid_cluster(
        "async with durability",
        {"replication": {"sync": {"mode": "async", "durability": "required"}}},
        "spec.replication.sync.mode",
        "sync.mode async waits for no replica: remove number and durability, or set mode: quorum",
    ),
    invalid_cluster(
        "sync.number not below instances",
        {"replication": {"sync": {"number": 3}}},
        "spec.replication.sync.number",
        "sync.number must be below instances, because only replicas can acknowledge a commit: lower sync.number or"
        " raise instances",
    ),
    invalid_cluster(
        "sync.number with one instance",
        {"instances": 1, "replication": {"sync": {"number": 1}}},
        "spec.replication.sync.number",
        "sync.number must be below instances, because only replicas can acknowledge a commit: lower sync.number or"
        " raise instances",
    ),
    invalid_cluster(
        "a replica cluster with a promotion token",
        {"replica": {**REPLICA, "promotionToken": DEMOTION_TOKEN}},
        "spec.replica",
        "promotionToken and promotion require enabled: false, because they end replication from the source: remove"
        " them, or set enabled: false to promote",
    ),
    invalid_cluster(
        "a replica cluster that is forced",
        {"replica": {**REPLICA, "promotion": "forced"}},
        "spec.replica",
        "promotionToken and promotion require enabled: false, because they end replication from the source: remove"
        " them, or set enabled: false to promote",
    ),
    invalid_cluster(
        "promoted by token and by force",
        {"replica": {**REPLICA, "enabled": False, "promotionToken": DEMOTION_TOKEN, "promotion": "forced"}},
        "spec.replica",
        "promotionToken and promotion: forced are mutually exclusive: remove promotion to promote without data loss,"
        " or remove promotionToken if the source is lost",
    ),
    invalid_cluster(
        "a truncated token",
        {"replica": {**REPLICA, "enabled": False, "promotionToken": DEMOTION_TOKEN[:-1]}},
        "spec.replica.promotionToken",
        "promotionToken is not a demotion token: copy the complete status.demotionToken of the demoted cluster",
    ),
    invalid_cluster(
        "a replica cluster without a source",
        {"replica": {"enabled": True, "source": {}}},
        "spec.replica.source",
        "replica.source names nothing to follow: set host (a server to stream from), archive (its WAL archive), or"
        " both",
    ),
    invalid_cluster(
        "a source host without credentials",
        {"replica": {"enabled": True, "source": {"host": "orders-rw.prod.svc"}}},
        "spec.replica.source",
        "host and secret must be set together: the Secret holds the credentials for that server, and an archive has"
        " its own",
    ),
    invalid_cluster(
        "a port without a host",
        {"replica": {"enabled": True, "source": {"port": 5433, "archive": SOURCE_ARCHIVE}}},
        "spec.replica.source",
        "port, user and sslMode require host: set host, or remove them",
    ),
    invalid_cluster(
        "a source's archive in two buckets",
        {"replica": {"enabled": True, "source": {"archive": {**SOURCE_ARCHIVE, "gcs": GCS}}}},
        "spec.replica.source.archive",
        "set exactly one of s3, gcs and azure: the source's WAL archive is in a bucket",
    ),
    invalid_cluster(
        "a replica cluster whose source is taken away",
        {},
        "spec.replica",
        "replica cannot be removed while it is enabled, because the cluster follows its source: set replica.enabled:"
        " false with a promotionToken first",
        old={"replica": REPLICA},
        twin=False,
        removed=("replica",),
    ),
    invalid_cluster(
        "priority of an instance that does not exist",
        {"replication": {"priorities": [{"instance": "orders-4", "priority": 1}]}},
        "spec.replication.priorities",
        "priorities name an instance that this cluster does not have: name <cluster>-1 to <cluster>-<instances>, or"
        " remove the entry",
    ),
    invalid_cluster(
        "priority of another cluster's instance",
        {"replication": {"priorities": [{"instance": "order-1", "priority": 1}]}},
        "spec.replication.priorities",
        "priorities name an instance that this cluster does not have: name <cluster>-1 to <cluster>-<instances>, or"
        " remove the entry",
    ),
    invalid_cluster(
        "a delay of an instance that does not exist",
        {"replication": {"delayed": [{"instance": "orders-4", "delaySeconds": 60}]}},
        "spec.replication.delayed",
        "delayed names an instance that this cluster does not have, or the requested primary: name <cluster>-1 to"
        " <cluster>-<instances>, and not spec.primary",
    ),
    invalid_cluster(
        "a delay of the requested primary",
        {"primary": "orders-3", "replication": {"delayed": [{"instance": "orders-3", "delaySeconds": 60}]}},
        "spec.replication.delayed",
        "delayed names an instance that this cluster does not have, or the requested primary: name <cluster>-1 to"
        " <cluster>-<instances>, and not spec.primary",
    ),
    invalid_cluster(
        "more delayed instances than a quorum can spare",
        {
            "replication": {
                "sync": {"number": 2},
                "delayed": [{"instance": "orders-3", "delaySeconds": 60}],
            }
        },
        "spec.replication.delayed",
        "too many instances are delayed: the primary needs sync.number replicas that are not, because delayed replicas"
        " acknowledge no commits and are never promoted; raise instances or delay fewer",
    ),
    invalid_cluster(
        "a cascading instance that does not exist",
        {"replication": {"cascading": [{"instance": "orders-4"}]}},
        "spec.replication.cascading",
        CASCADING_STRAY,
    ),
    invalid_cluster(
        "an upstream that does not exist",
        {"replication": {"cascading": [{"instance": "orders-3", "upstream": "orders-4"}]}},
        "spec.replication.cascading",
        CASCADING_STRAY,
    ),
    invalid_cluster(
        "a cascading instance that should be primary",
        {"primary": "orders-3", "replication": {"cascading": [{"instance": "orders-3"}]}},
        "spec.replication.cascading",
        CASCADING_STRAY,
    ),
    invalid_cluster(
        "more cascading instances than a quorum can spare",
        {"replication": {"sync": {"number": 2}, "cascading": [{"instance": "orders-3"}]}},
        "spec.replication.cascading",
        CASCADING_TOO_MANY,
    ),
    invalid_cluster(
        "no instance left to cascade from",
        {"instances": 2, "replication": {"cascading": [{"instance": "orders-2"}]}},
        "spec.replication.cascading",
        CASCADING_TOO_MANY,
    ),
    invalid_cluster(
        "cascading and delayed instances that leave no voter",
        {
            "replication": {
                "cascading": [{"instance": "orders-3"}],
                "delayed": [{"instance": "orders-2", "delaySeconds": 60}],
            }
        },
        "spec.replication.cascading",
        CASCADING_TOO_MANY,
    ),
    invalid_cluster(
        "an instance that streams from itself",
        {"replication": {"cascading": [{"instance": "orders-3", "upstream": "orders-3"}]}},
        "spec.replication.cascading",
        CASCADING_CHAINED,
    ),
    invalid_cluster(
        "instances that stream from each other",
        {
            "instances": 4,
            "replication": {
                "cascading": [
                    {"instance": "orders-3", "upstream": "orders-4"},
                    {"instance": "orders-4", "upstream": "orders-3"},
                ]
            },
        },
        "spec.replication.cascading",
        CASCADING_CHAINED,
    ),
    invalid_cluster(
        "a delayed upstream",
        {
            "instances": 4,
            "replication": {
                "cascading": [{"instance": "orders-4", "upstream": "orders-3"}],
                "delayed": [{"instance": "orders-3", "delaySeconds": 60}],
            },
        },
        "spec.replication.cascading",
        CASCADING_CHAINED,
    ),
    invalid_cluster(
        "an instance that cascades and is delayed",
        {
            "instances": 4,
            "replication": {
                "cascading": [{"instance": "orders-4"}],
                "delayed": [{"instance": "orders-4", "delaySeconds": 60}],
            },
        },
        "spec.replication.cascading",
        CASCADING_CHAINED,
    ),
    invalid_cluster(
        "primary that does not exist",
        {"primary": "orders-4"},
        "spec.primary",
        "primary is not an instance of this cluster: name <cluster>-1 to <cluster>-<instances>, or remove it",
    ),
    invalid_cluster(
        "health time-out above its interval",
        {"replication": {"healthCheck": {"intervalMilliseconds": 2000}}},
        "spec.replication.healthCheck",
        "timeoutMilliseconds (default 5000) must not exceed intervalMilliseconds (default 10000): a probe must end"
        " before the next begins",
    ),
)

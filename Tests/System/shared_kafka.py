"""Lets the system tests use an existing Kafka cluster instead of the local broker.

Set KAFKA_UNDER_TEST to its bootstrap servers and REGISTRY_UNDER_TEST to the URL of its schema registry. Each test
cluster is then named after its temporary data directory, which gives it topics of its own.
"""

import os
import pathlib

SERVERS = os.environ.get("KAFKA_UNDER_TEST")
REGISTRY = os.environ.get("REGISTRY_UNDER_TEST")
if bool(SERVERS) != bool(REGISTRY):
    raise RuntimeError("Set both KAFKA_UNDER_TEST and REGISTRY_UNDER_TEST, or neither.")


def prefix(folder):
    """Returns the prefix of the topics and consumer groups of the cluster with this data directory."""
    return f"{pathlib.Path(folder).name}." if SERVERS else ""


def environment(command):
    """Returns the environment for a command of the application. Its `--data-dir` option selects the cluster."""
    if not SERVERS or "--data-dir" not in command:
        return os.environ
    return os.environ | {
        "ORCHESTRA_KAFKA_BOOTSTRAP_SERVERS": SERVERS,
        "ORCHESTRA_REGISTRY_URL": REGISTRY,
        "ORCHESTRA_CLUSTER_NAME": pathlib.Path(command[command.index("--data-dir") + 1]).name,
    }


def client_settings(servers):
    """Returns the settings for a test's own Kafka client, with the TLS and SASL properties that the nodes use."""
    start = "ORCHESTRA_KAFKA_PROPERTIES_"
    given = {name.removeprefix(start): value for name, value in os.environ.items() if name.startswith(start)}
    properties = {name.lower().replace("_", "."): value for name, value in given.items()}
    return properties | {"bootstrap.servers": servers, "log_level": 0}


def delete_topics(folder):
    """Deletes the topics of a stopped cluster, so that test runs do not fill the shared Kafka cluster."""
    if not SERVERS:
        return
    from confluent_kafka.admin import AdminClient

    admin = AdminClient(client_settings(SERVERS))
    if topics := [name for name in admin.list_topics(timeout=30).topics if name.startswith(prefix(folder))]:
        for deletion in admin.delete_topics(topics).values():
            deletion.result(60)

"""Measures broker startup with a large data set, after a kill and after a clean stop, with a warm and a cold cache.

The data includes the state that startup must recover: about 1,000 finished transactions with consumer group offsets,
open transactions, and a compacted topic. An open transaction must survive the restart and still be able to commit.
"""

import os
import pathlib
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kafka_wire import Connection, batch

# Maps each topic to (partitions, settings, record size, maximum batch size, share of the total data). Sizes are in
# bytes. With linger.ms=0, a batch holds the records queued since the previous send, up to the maximum size.
TOPICS = {
    "large": (8, {"retention.ms": "-1"}, 900_000, 1_000_000, 0.6),
    "small": (32, {"retention.ms": "-1"}, 4_000, 16_384, 0.35),
    "changelog": (16, {"cleanup.policy": "compact"}, 4_000, 65_536, 0.05),
}
KEYS = 10_000
TRANSACTION_PARTITIONS, PRODUCERS, FINISHED_EACH = 16, 32, 32
DROP_CACHES = pathlib.Path("/proc/sys/vm/drop_caches")


def fill(broker, gigabytes):
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, "log_level": 2})
    new = [NewTopic(name, count, 1, config=config) for name, (count, config, *_) in TOPICS.items()]
    for future in admin.create_topics([*new, NewTopic("transactions", TRANSACTION_PARTITIONS, 1)]).values():
        future.result(20)
    for name, (partitions, _, size, batch_size, share) in TOPICS.items():
        produce(broker, name, partitions, size, batch_size, int(gigabytes * 1e9 * share / size))
    return transactions(broker)


def produce(broker, topic, partitions, size, batch_size, count):
    producer = Producer(
        {
            "bootstrap.servers": broker.bootstrap,
            "message.max.bytes": 1_000_000,
            "batch.size": batch_size,
            "linger.ms": 0,
            "queue.buffering.max.kbytes": 65_536,
            "log_level": 2,
        }
    )
    value = os.urandom(size)
    for number in range(count):
        while True:
            try:
                producer.produce(topic, value, key=str(number % KEYS), partition=number % partitions)
                break
            except BufferError:
                producer.poll(0.1)
        producer.poll(0)
    assert producer.flush(300) == 0, "The broker did not acknowledge every record."


def transactions(broker):
    """Writes finished transactions, aborting one in four, and leaves a transaction open for half of the producers.

    Returns (transactional ID, producer, partition, last stable offset) for each open transaction.
    """
    connection, opened = Connection(broker.bootstrap), []
    for number in range(PRODUCERS):
        name, partition = f"transactional-{number}", number % TRANSACTION_PARTITIONS
        error, *producer = connection.init_producer(name, timeout=600_000)
        assert error == 0, f"InitProducerId: error {error}"
        for sequence in range(FINISHED_EACH):
            append(connection, name, producer, partition, sequence)
            assert connection.add_offsets(name, producer, f"group-{number}") == 0, "AddOffsetsToTxn failed"
            error = connection.txn_offset_commit(name, producer, f"group-{number}", "small", number, sequence)
            assert error == 0, f"TxnOffsetCommit: error {error}"
            assert connection.end_txn(name, producer, sequence % 4 != 0) == 0, "EndTxn failed"
        # Leave one transaction open in each partition.
        if number >= PRODUCERS - TRANSACTION_PARTITIONS:
            append(connection, name, producer, partition, FINISHED_EACH)
            opened.append((name, producer, partition, connection.fetch("transactions", partition, 0)["stable"]))
    connection.close()
    return opened


def append(connection, name, producer, partition, sequence):
    error = connection.add_partitions(name, producer, "transactions", [partition])
    assert error == 0, f"AddPartitionsToTxn: error {error}"
    record = batch([b"x" * 100], *producer, sequence, transactional=True)
    error, _ = connection.produce("transactions", partition, record, transactional_id=name)
    assert error == 0, f"Produce: error {error}"


def commit_one(broker, opened):
    """Checks that the open transactions survived the restart, and commits one of them."""
    connection = Connection(broker.bootstrap)
    for _, _, partition, stable in opened:
        found = connection.fetch("transactions", partition, 0)["stable"]
        assert found == stable, f"The last stable offset of partition {partition} changed from {stable} to {found}."
    name, producer, partition, stable = opened.pop()
    assert connection.end_txn(name, producer, True) == 0, "The open transaction failed to commit after the restart."
    assert connection.fetch("transactions", partition, 0)["stable"] > stable, "The commit is not visible."
    connection.close()


def start(broker, opened):
    """Starts the broker and returns four elapsed times, in seconds.

    The times end when the broker has accepted a connection, acknowledged a record, returned the oldest record of the
    largest topic, and committed a transaction that was open before the restart.
    """
    began, record = time.monotonic(), batch([b"x" * 100])
    broker.start()
    accepted = time.monotonic() - began
    connection = Connection(broker.bootstrap, timeout=120)
    error, _ = connection.produce("small", 0, record)
    produced = time.monotonic() - began
    assert error == 0, f"Produce: error {error}"
    assert len(connection.fetch("large", 0, 0, max_wait=1000)["records"]) >= 900_000, "The first record is missing."
    fetched = time.monotonic() - began
    connection.close()
    commit_one(broker, opened)
    return accepted, produced, fetched, time.monotonic() - began


def end(broker, cleanly):
    if cleanly:
        broker.process.terminate()
        broker.process.wait(60)
    else:
        broker.kill()


def drop_caches():
    """Drops the kernel's page cache, which requires root. Returns whether it succeeded."""
    os.sync()
    try:
        DROP_CACHES.write_text("3\n")
        return True
    except OSError:
        return False


def measure(broker, gigabytes, row):
    began = time.monotonic()
    opened = fill(broker, gigabytes)
    row(f"write {gigabytes:g} GB", f"{gigabytes * 1000 / (time.monotonic() - began):,.0f} MB/s", "", "", "")
    files = [path for path in pathlib.Path(broker.data).rglob("*") if path.is_file()]
    size = sum(path.stat().st_size for path in files) / 1e9
    log = sum(path.stat().st_size for path in files if path.name.endswith("-wal")) / 1e6
    row("data folder", f"{size:.1f} GB, write-ahead log {log:.0f} MB", "", "", "")
    for cleanly in (False, True):
        for cold in (False, True):
            end(broker, cleanly)
            if cold and not drop_caches():
                broker.start()
                continue
            accepted, produced, fetched, committed = start(broker, opened)
            row(
                f"startup, {'clean stop' if cleanly else 'killed'}, {'cold' if cold else 'warm'} cache",
                f"ready {accepted:.2f} s, produced {produced:.2f} s, fetched {fetched:.2f} s, "
                f"committed {committed:.2f} s",
                "",
                "",
                "<= 3 s (10 GB)",
            )

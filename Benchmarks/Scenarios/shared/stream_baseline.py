"""Runs the baseline of the streams and commands scenarios.

The baseline (Baselines/kafka_loop.c) consumes, counts per key and produces exactly once.
"""

import json
import pathlib
import subprocess
import sys

from confluent_kafka.admin import AdminClient, NewTopic

from shared.report import compile_program, cpu_seconds

PARTITIONS = 8


def make_topics(bootstrap, *names):
    topics = [NewTopic(name, PARTITIONS, 1) for name in names]
    admin = AdminClient({"bootstrap.servers": bootstrap})  # Keep a reference, or the pending futures fail.
    for future in admin.create_topics(topics).values():
        future.result(timeout=30)


def measure(bootstrap, folder, topic, records, command):
    """Runs `command` until all its output is consumed. Returns records per second and CPU microseconds per record."""
    loop = compile_program("Baselines/kafka_loop.c", "-lrdkafka")
    reader = subprocess.Popen([loop, "consume", bootstrap, topic, str(records)], stdout=subprocess.PIPE, text=True)
    with open(pathlib.Path(folder) / f"{topic}.log", "w", encoding="utf-8") as log:
        contestant = subprocess.Popen(command, stdout=log, stderr=log, cwd=folder)
    try:
        output = reader.communicate(timeout=600)[0]
        spent = cpu_seconds(contestant.pid)
    finally:
        contestant.kill()
        contestant.wait()
        reader.kill()
    seen = json.loads(output)
    if reader.returncode != 0:
        sys.exit(f"Received {seen['n']} of {records} records from {topic}, and {seen['wrong']} had a wrong count.")
    return seen["per_s"], spent / records * 1e6


def measure_baseline(bootstrap, folder, records, schema=1):
    """Fills the `readings` topic with records that carry the given schema ID, and measures the baseline on it."""
    make_topics(bootstrap, "readings", "floor-readings")
    loop = compile_program("Baselines/kafka_loop.c", "-lrdkafka")
    subprocess.run([loop, "produce", bootstrap, "readings", str(records), str(schema)], check=True)
    command = [loop, "loop", bootstrap, "readings", "floor-readings"]
    return measure(bootstrap, folder, "floor-readings", records, command)

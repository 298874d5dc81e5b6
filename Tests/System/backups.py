"""Reads a backup file without Orchestra's own reader."""

import struct
import time

import lz4.block


def backup_contents(cluster):
    """Takes a backup of a cluster, and returns its decompressed blocks as text."""
    path = cluster.cwd / f"{time.monotonic_ns()}.backup"
    cluster.command("backup", path)
    blocks = []
    with open(path, "rb") as file:
        file.readline()
        while (sizes := struct.unpack(">ii", file.read(8)))[0]:
            blocks.append(lz4.block.decompress(file.read(sizes[1]), sizes[0]))
    return b"".join(blocks).decode("latin-1")

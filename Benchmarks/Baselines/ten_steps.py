"""The workflows scenario with DBOS on SQLite.

Runs workflows and their steps in this process, and prints the steps per second.

    ten_steps.py FOLDER WORKFLOWS STEPS OUTSTANDING

The scenario runs this script.
"""

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from dbos import DBOS

folder, (count, steps, outstanding) = sys.argv[1], map(int, sys.argv[2:])
DBOS(config={"name": "bench", "system_database_url": f"sqlite:///{folder}/dbos.sqlite", "log_level": "ERROR"})


@DBOS.step()
def echo(text):
    return text


@DBOS.workflow()
def all_steps(text):
    for _ in range(steps):
        text = echo(text)
    return text


DBOS.launch()
all_steps("warm")
start = time.monotonic()
with ThreadPoolExecutor(outstanding) as pool:
    list(pool.map(all_steps, (f"number {number}" for number in range(count))))
print(count * steps / (time.monotonic() - start), flush=True)
os._exit(0)

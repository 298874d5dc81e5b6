"""The frameworks scenario with Temporal. Runs a worker for a workflow that calls one activity to summarize a text.

    temporal_worker.py HOST:PORT TASK_QUEUE

The worker disables the SDK's workflow sandbox, which would add CPU time to every workflow. The scenario starts
Temporal's development server and runs this script.
"""

import asyncio
import datetime
import sys

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker


@activity.defn
async def first_sentence(text: str) -> str:
    return text.split(". ")[0]


@workflow.defn(name="summarize")
class Summarize:
    @workflow.run
    async def run(self, text: str) -> str:
        timeout = datetime.timedelta(minutes=5)
        return await workflow.execute_activity(first_sentence, text, start_to_close_timeout=timeout)


async def main(address, task_queue):
    worker = Worker(
        await Client.connect(address),
        task_queue=task_queue,
        workflows=[Summarize],
        activities=[first_sentence],
        workflow_runner=UnsandboxedWorkflowRunner(),
    )
    await worker.run()


asyncio.run(main(*sys.argv[1:]))

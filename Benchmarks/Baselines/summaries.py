"""The http-workflows scenario with Celery on Redis.

An ASGI application accepts a text, queues a task to summarize it, and returns the result.

The application implements only the part of the gateway API that workflow_load.c uses. The scenario starts Redis, a
worker and uvicorn.

The code is tuned for speed: it uses no web framework, and the event loop polls for results. Subscribing to results with
AsyncResult.get needs a thread for each caller, and increased the server's CPU time by 50%.
"""

import asyncio
import json
import os

from celery import Celery

queue = Celery("summaries", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
queue.conf.task_acks_late = True  # A task survives the loss of its worker, as it does in Orchestra.


@queue.task
def summarize(text):
    return text.split(". ")[0]


async def application(scope, receive, send):
    if scope["type"] != "http":
        return
    if scope["method"] == "POST":
        status, response = 202, await accept(receive)
    else:
        status, response = 200, await wait(scope["path"].rsplit("/", 1)[1])
    body = json.dumps(response, separators=(",", ":")).encode()
    headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


async def accept(receive):
    body, more = b"", True
    while more:
        message = await receive()
        body += message.get("body", b"")
        more = message.get("more_body")
    return {"workflowId": summarize.delay(json.loads(body)["input"]).id}


async def wait(name):
    """Polls for a task's result with backoff. Each delay is a quarter of the time waited so far, and at least 2 ms."""
    result, waited = summarize.AsyncResult(name), 0
    while not result.ready():
        if waited > 30:
            return {"status": "running"}
        delay = max(waited / 4, 0.002)
        await asyncio.sleep(delay)
        waited += delay
    return {"status": "completed", "result": result.result}

"""Runs a support desk while killing its processes at random. Start it with `make demo`.

Customers request refunds. The scripted model requests each refund twice. The ledger ignores idempotency keys, and
sometimes records a payment and then drops the connection without responding. At the end, the demo prints the number
of correct refunds, duplicate refunds and repeated model requests.
"""

import argparse
import collections
import datetime
import http.server
import json
import os
import random
import signal
import sys
import threading
import time
import urllib.error
import urllib.parse

import running
import scripted_model

CENTS = 990


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def read(self):
        return json.loads(self.rfile.read(int(self.headers["Content-Length"])))

    def reply(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Ledger(Handler):
    paid = []

    def do_POST(self):
        Ledger.paid.append(self.read())
        time.sleep(0.05)
        if random.random() < 0.3:
            self.close_connection = True
            return
        self.reply({})

    def do_GET(self):
        order = urllib.parse.parse_qs(urllib.parse.urlsplit(self.path).query)["order"][0]
        self.reply([refund for refund in Ledger.paid if refund["order"] == order])


class Model(Handler):
    """A scripted model that looks up the order, refunds it twice, and then replies to the customer."""

    # The order, step number and time of each request.
    questions = []

    def do_POST(self):
        messages = self.read()["messages"]
        order = next(message["content"] for message in messages if message["role"] == "user").split()[1]
        step = sum(message["role"] == "tool" for message in messages)
        Model.questions.append((order, step + 1, time.time()))
        time.sleep(0.1)
        message = {"role": "assistant", "content": "Your money is on its way."}
        if step < 3:
            name, arguments = "lookUpOrder", {"order": order}
            if step > 0:
                name, arguments = "refund", {"order": order, "cents": CENTS}
            function = {"name": name, "arguments": json.dumps(arguments)}
            message = {
                "role": "assistant",
                "tool_calls": [{"id": f"call-{step}", "type": "function", "function": function}],
            }
        choice = {"index": 0, "message": message, "finish_reason": "stop" if step == 3 else "tool_calls"}
        try:
            self.reply(
                {"model": "script", "choices": [choice], "usage": {"prompt_tokens": 100, "completion_tokens": 10}}
            )
        except OSError:
            # The worker that sent the request was killed, so the response is lost.
            pass


def insist(cluster, ask):
    """Tries each gateway in turn until one responds, because the demo also kills gateways."""
    while True:
        for gateway in cluster.places["gateways"]:
            cluster.gateway = gateway
            try:
                return ask()
            except (OSError, urllib.error.HTTPError):
                time.sleep(0.1)


def asked_again(order, workflow):
    """Returns the number of model requests that were repeated after their response was journaled."""
    written = {
        step["name"]: datetime.datetime.fromisoformat(step["finishedAt"]).timestamp()
        for step in workflow["steps"]
        if step["name"].startswith("model ") and step["status"] == "completed"
    }
    return sum(at > written.get(f"model {step}", at) for asked, step, at in Model.questions if asked == str(order))


def kill_now_and_then(cluster, isOver):
    while not isOver.wait(2):
        try:
            name, pid = random.choice([(name, pid) for name, pid in cluster.pids().items() if name != "broker"])
            os.kill(pid, signal.SIGKILL)
            print(f"  killed {name}", flush=True)
        except (OSError, ValueError, IndexError):
            pass


def main():
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--customers", type=int, default=200)
    arguments.add_argument("--seed", type=int, default=1)
    options = arguments.parse_args()
    random.seed(options.seed)
    cluster = running.Cluster(
        silos=3,
        agents=2,
        gateways=2,
        partitions=16,
        model=Model,
        environment={"LEDGER_URL": scripted_model.serve(Ledger)},
        binary=os.path.abspath(os.environ.get("BINARY_UNDER_TEST", running.SUPPORT_DESK)),
    ).start()
    isOver = threading.Event()
    killer = threading.Thread(target=kill_now_and_then, args=(cluster, isOver))
    killer.start()
    again = 0
    try:
        for order in range(options.customers):
            question = {"agent": "desk", "input": f"Order {order} came broken. I want my money back."}
            body = {"workflow": "conversation", "input": question, "id": f"customer-{order}"}
            insist(cluster, lambda body=body: cluster.post("/v1/workflows", body))
        print(f"  {options.customers} customers requested a refund", flush=True)
        for order in range(options.customers):
            while True:
                workflow = insist(cluster, lambda order=order: cluster.get(f"/v1/workflows/customer-{order}?wait=5s"))
                if workflow["status"] in ("completed", "failed", "cancelled"):
                    break
            if workflow["status"] != "completed":
                print(f"  customer {order}: {workflow['error']}", flush=True)
            again += asked_again(order, workflow)
    finally:
        isOver.set()
        killer.join()
        cluster.close()
    refunds = collections.Counter(refund["order"] for refund in Ledger.paid if refund["cents"] == CENTS)
    once = sum(count == 1 for count in refunds.values())
    twice = sum(count > 1 for count in refunds.values())
    print(f"refunds made exactly once: {once} of {options.customers}")
    print(f"refunds made twice: {twice}")
    print(f"model replies paid for twice: {again}")
    sys.exit(0 if (once, twice, again) == (options.customers, 0, 0) else 1)


if __name__ == "__main__":
    main()

"""The memory and delivery latency of one gateway with 5,000 WebSocket connections.

Each connection belongs to a different user of one tenant, and follows that user's notifications.

* One user: a workflow notifies one user while all are connected.
* Broadcast: a workflow notifies all users.

A latency lasts from the request that starts the workflow until a client has received the notification. All clients run
in this process, so the broadcast's latency includes the time that Python needs to read the messages.

    Benchmarks/run websockets [--binary B] [--connections N]
"""

import argparse
import asyncio
import base64
import json
import os
import pathlib
import random
import resource
import sys
import tempfile
import time

import aiohttp
from cryptography.hazmat.primitives.asymmetric import ed25519
from shared.local_cluster import local_cluster
from shared.report import ROOT, head, number, row, usage

PRODUCTS = ["chaos-orchestra"]
SETUP = "--tests"
REQUIREMENTS = "client-requirements.txt"

# The number of users who subscribe or connect at the same time.
CONCURRENCY = 50
SIGNER = ed25519.Ed25519PrivateKey.generate()


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def credentials(user):
    """Returns the headers with a user's JSON Web Token."""
    claims = {"iss": "bench", "aud": "bench", "exp": time.time() + 86_400, "tenant": "bench", "scope": "workflows:run"}
    text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims | {"sub": user}))
    return {"Authorization": f"Bearer {text}.{encode(SIGNER.sign(text.encode()))}"}


async def for_each(users, action):
    limit = asyncio.Semaphore(CONCURRENCY)

    async def limited(user):
        async with limit:
            await action(user)

    await asyncio.gather(*map(limited, users))


async def measure(gateway, pid, options):
    """Returns the gateway's resident memory at each stage, and the latencies of both kinds in milliseconds."""
    users = [f"user-{index}" for index in range(options.connections)]
    arrivals, sockets, readers, publisher = asyncio.Queue(), [], [], credentials("publisher")
    async with aiohttp.ClientSession(gateway, connector=aiohttp.TCPConnector(limit=0), raise_for_status=True) as http:

        async def post(path, body, headers):
            async with http.post(path, json=body, headers=headers) as response:
                await response.read()

        async def read(user, socket):
            async for message in socket:
                arrivals.put_nowait((user, time.perf_counter(), message.data))
            arrivals.put_nowait((user, None, f"The connection was closed with code {socket.close_code}."))

        async def connect(user):
            socket = await http.ws_connect("/v1/ws", headers=credentials(user))
            await socket.send_json({"id": "inbox", "type": "followNotifications"})
            if (reply := await socket.receive_json())["type"] != "result":
                sys.exit(f"{user} cannot follow notifications: {reply}")
            sockets.append(socket)
            readers.append(asyncio.create_task(read(user, socket)))

        async def publish(audience, receivers):
            """Publishes one notification, and returns the latency for each receiver."""
            waiting, latencies, start = set(receivers), [], time.perf_counter()
            await post("/v1/workflows", {"workflow": "announce", "input": {"topic": "memo", **audience}}, publisher)
            async with asyncio.timeout(300):
                while waiting:
                    user, arrival, text = await arrivals.get()
                    if user not in waiting or '"notification"' not in text:
                        sys.exit(f"{user} received an unexpected message: {text}")
                    waiting.remove(user)
                    latencies.append((arrival - start) * 1000)
            return latencies

        await for_each(users, lambda user: post("/v1/me/subscriptions", {"topics": ["memo"]}, credentials(user)))
        memory = {"before": usage(pid)[1]}
        await for_each(users, connect)
        # The first broadcast is not measured. It waits until the subscription index has caught up.
        await publish({"everyone": True}, users)
        memory["connected"] = usage(pid)[1]
        single, broadcast = [], []
        for user in random.Random(1).choices(users, k=options.notifications):
            single += await publish({"users": [user]}, [user])
        for _ in range(options.broadcasts):
            broadcast += await publish({"everyone": True}, users)
        memory["after"] = usage(pid)[1]
        for reader in readers:
            reader.cancel()
        await for_each(sockets, lambda socket: socket.close())
    return memory, sorted(single), sorted(broadcast)


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/chaos-orchestra"))
    arguments.add_argument("--connections", type=int, default=5_000, help="connections and users (default 5,000)")
    arguments.add_argument("--notifications", type=int, default=500, help="notifications to one user (default 500)")
    arguments.add_argument("--broadcasts", type=int, default=10, help="notifications to all users (default 10)")
    options = arguments.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    # The cluster inherits the limit.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < options.connections + 1_000:
        sys.exit(f"The limit of {hard:,} open files is too low. Raise it with `ulimit -n`, or use fewer connections.")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, options.connections + 1_000), hard))
    with tempfile.NamedTemporaryFile("w", suffix=".json") as keys:
        key = {"kty": "OKP", "crv": "Ed25519", "x": encode(SIGNER.public_key().public_bytes_raw())}
        print(json.dumps({"keys": [key]}), file=keys, flush=True)
        settings = {"AUTH_MODE": "required", "JWT_KEYS": keys.name, "JWT_ISSUER": "bench", "JWT_AUDIENCE": "bench"}
        settings = {f"ORCHESTRA_GATEWAY_{name}": value for name, value in settings.items()}
        with local_cluster(options.binary, settings=settings) as cluster:
            gateway, pid = cluster["gateways"][0], cluster["pids"]["gateway-1"]
            memory, single, broadcast = asyncio.run(measure(gateway, pid, options))

    print(f"\nWebSockets: {options.connections:,} connections on one gateway ({os.cpu_count()} cores)\n")
    head("gateway memory", "resident, MB", "per connection, KB")
    row("before connecting", number(memory["before"]), "")
    for stage, title in (("connected", "with all connections"), ("after", "after all notifications")):
        row(title, number(memory[stage]), number((memory[stage] - memory["before"]) * 1024 / options.connections))
    print()
    head("delivery latency", "deliveries", "p50, ms", "p99, ms")
    for title, times in (("notification to one user", single), ("broadcast to all users", broadcast)):
        row(title, f"{len(times):,}", *(number(times[int(len(times) * share)]) for share in (0.5, 0.99)))


if __name__ == "__main__":
    main()

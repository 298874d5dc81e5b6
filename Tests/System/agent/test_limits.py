"""Tests cluster-wide limits while one of three workers is killed.

Twenty agents share a budget of 0.5 currency units, and all agents share a limit of 60 requests per minute.
"""

import concurrent.futures
import threading

import pytest
from scripted_model import Model

# The price per token.
PRICE = 0.001
SETTINGS = {"agent.prices": f"script={PRICE * 1e6:.0f}/{PRICE * 1e6:.0f}", "agent.requests.per.minute": 60}


@pytest.mark.slow
@pytest.mark.cluster(
    agents=3, partitions=6, model=Model, environment={"OPENAI_MODEL": "script"}, settings=SETTINGS, shared=False
)
def test_limits_apply_across_all_workers(cluster):
    Model.requests.clear()
    Model.times.clear()
    first_kill = threading.Lock()
    ended = {"completed": 0, "failed": 0}

    def ask(agent, number):
        body = {"workflow": "conversation", "input": {"agent": agent, "input": f"say {number % 5 + 1}"}}
        workflow = cluster.post("/v1/workflows", body)["workflowId"]
        while True:
            found = cluster.get(f"/v1/workflows/{workflow}?wait=30s")
            if found["status"] in ended:
                ended[found["status"]] += 1
                # The reservations of a killed worker are never refunded, and at the start they can fill the whole
                # budget. The kill therefore follows the first answers instead of a fixed time.
                if ended["completed"] > 10 and first_kill.acquire(blocking=False):
                    cluster.kill("agent-2")
                return found

    with concurrent.futures.ThreadPoolExecutor(100) as pool:
        found = list(pool.map(lambda number: ask(f"miser-{number % 20 + 1}", number), range(80)))
        refusals = [workflow["error"] for workflow in found if workflow["error"]]
        paid = sum(10 + int(body["messages"][-1]["content"].split()[1]) for body in Model.requests) * PRICE
        print(f"\n  {ended['completed']} answers for {paid:.3f}, {len(refusals)} rejected", flush=True)
        assert paid <= 0.5
        assert ended["completed"] > 10
        assert all("left in the budget misers" in refusal for refusal in refusals), refusals[:1]
        # This agent has no budget, so only the rate limit applies.
        list(pool.map(lambda number: ask("clerk", number), range(70)))
    times = sorted(Model.times)
    most = max(sum(1 for other in times if 0 <= other - start < 60) for start in times)
    print(f"  {len(times)} requests, at most {most} in a minute, in {times[-1] - times[0]:.0f} s", flush=True)
    assert most <= 60

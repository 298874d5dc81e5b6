"""Tests the checker with valid and invalid histories."""

import math
import random
import time

from linearizability import Counter, Operation, Register, check


def op(function, *arguments, at, value=None):
    """Creates an operation. `at` is (invoked, returned), or only the invocation time if the outcome is unknown."""
    invoked, returned = at if isinstance(at, tuple) else (at, math.inf)
    return Operation(f"{function}@{invoked}", function, arguments, invoked, returned, value)


def is_linearizable(model, *operations):
    return check("key", list(operations), model).is_linearizable


class TestRegister:
    def test_accepts_sequential_history(self):
        assert is_linearizable(
            Register,
            op("read", at=(0, 1), value=0),
            op("write", 1, at=(2, 3), value=1),
            op("read", at=(4, 5), value=1),
            op("cas", 1, 2, at=(6, 7), value=2),
            op("cas", 1, 3, at=(8, 9), value=2),
            op("read", at=(10, 11), value=2),
        )

    def test_rejects_stale_read(self):
        stale = [op("write", 1, at=(0, 1), value=1), op("write", 2, at=(2, 3), value=2)]
        assert is_linearizable(Register, *stale, op("read", at=(4, 5), value=2))
        assert not is_linearizable(Register, *stale, op("read", at=(4, 5), value=1))

    def test_rejects_lost_write(self):
        assert not is_linearizable(Register, op("write", 1, at=(0, 1), value=1), op("read", at=(2, 3), value=0))

    def test_rejects_value_that_was_never_written(self):
        assert not is_linearizable(Register, op("read", at=(0, 1), value=7))

    def test_concurrent_read_sees_old_or_new_value(self):
        write = op("write", 1, at=(0, 10), value=1)
        assert is_linearizable(Register, write, op("read", at=(1, 2), value=0))
        assert is_linearizable(Register, write, op("read", at=(1, 2), value=1))

    def test_reads_are_monotonic(self):
        """After one read observes a write, every later read must observe it too."""
        write = op("write", 1, at=(0, 10), value=1)
        reads = [op("read", at=(1, 2), value=1), op("read", at=(3, 4), value=0)]
        assert not is_linearizable(Register, write, *reads)
        assert is_linearizable(Register, write, *[op("read", at=(1, 2), value=v) for v in (0, 1)])

    def test_only_one_competing_cas_succeeds(self):
        exchanges = [op("cas", 0, 1, at=(0, 5), value=1), op("cas", 0, 2, at=(0, 5), value=2)]
        assert not is_linearizable(Register, *exchanges)
        exchanges[1].value = 1
        assert is_linearizable(Register, *exchanges)

    def test_unknown_write_applies_at_most_once(self):
        unknown = op("write", 1, at=0)
        assert is_linearizable(Register, unknown, op("read", at=(1, 2), value=0))
        assert is_linearizable(Register, unknown, op("read", at=(1, 2), value=1))
        # The write can take effect late, but only once.
        other = op("write", 2, at=(3, 4), value=2)
        late = [op("read", at=(1, 2), value=0), other, op("read", at=(5, 6), value=1)]
        assert is_linearizable(Register, unknown, *late)
        twice = [op("read", at=(1, 2), value=1), other, op("read", at=(5, 6), value=1)]
        assert not is_linearizable(Register, unknown, *twice)

    def test_unknown_write_has_no_effect_before_its_invocation(self):
        assert not is_linearizable(Register, op("read", at=(0, 1), value=1), op("write", 1, at=2))

    def test_accepts_chain_of_unknown_cas_operations(self):
        chain = [op("write", 1, at=0), op("cas", 1, 2, at=1), op("cas", 2, 3, at=2)]
        assert is_linearizable(Register, *chain, op("read", at=(5, 6), value=3))
        assert not is_linearizable(Register, *chain[1:], op("read", at=(5, 6), value=3))

    def test_successful_cas_reveals_its_expected_value(self):
        unknown = op("write", 1, at=0)
        assert is_linearizable(Register, unknown, op("cas", 1, 2, at=(1, 2), value=2))

    def test_handles_many_unknown_writes(self):
        unknown = [op("write", 1000 + n, at=n) for n in range(200)]
        reads = [op("read", at=(300 + n, 300.5 + n), value=0) for n in range(200)]
        assert is_linearizable(Register, *unknown, *reads)


class TestCounter:
    def test_accepts_sequential_history(self):
        assert is_linearizable(
            Counter,
            op("add", 3, at=(0, 1), value=3),
            op("read", at=(2, 3), value=3),
            op("add", 4, at=(4, 5), value=7),
        )

    def test_rejects_double_increment(self):
        adds = [op("add", 3, at=(0, 1), value=3), op("add", 4, at=(2, 3), value=10)]
        assert not is_linearizable(Counter, *adds)
        final = [op("add", 3, at=(0, 1), value=3), op("read", at=(2, 3), value=6)]
        assert not is_linearizable(Counter, *final)

    def test_rejects_lost_increment(self):
        assert not is_linearizable(Counter, op("add", 3, at=(0, 1), value=3), op("add", 4, at=(2, 3), value=4))

    def test_rejects_two_additions_with_the_same_reply(self):
        """Two owners that start from the same state would produce this history."""
        adds = [op("add", 1, at=(0, 5), value=1), op("add", 1, at=(0, 5), value=1)]
        assert not is_linearizable(Counter, *adds)

    def test_unknown_add_applies_at_most_once(self):
        unknown = op("add", 5, at=0)
        assert is_linearizable(Counter, unknown, op("add", 1, at=(1, 2), value=1))
        assert is_linearizable(Counter, unknown, op("add", 1, at=(1, 2), value=6))
        assert not is_linearizable(Counter, unknown, op("add", 1, at=(1, 2), value=11))
        late = [op("add", 1, at=(1, 2), value=1), op("read", at=(100, 101), value=6)]
        assert is_linearizable(Counter, unknown, *late)
        assert not is_linearizable(Counter, unknown, *late, op("read", at=(200, 201), value=1))


def simulate(model, count, clients, generator, unknown=0.01):
    """Generates the history of a correct object, in which each operation takes effect at a single instant."""
    state, operations, pending = 0, [], []
    free = [0.0] * clients
    for number in range(count):
        client = min(range(clients), key=free.__getitem__)
        invoked = free[client] + generator.random()
        effect = invoked + generator.random()
        returned = effect + generator.random()
        free[client] = returned
        kind = generator.choice(["add", "read"] if model is Counter else ["write", "cas", "read"])
        pending.append((effect, number, kind, invoked, returned, generator.random() < unknown))
    for _, number, kind, invoked, returned, is_unknown in sorted(pending):
        arguments = ()
        if kind == "add":
            arguments = (generator.randint(1, 1000),)
        elif kind == "write":
            arguments = (number + 1,)
        elif kind == "cas":
            arguments = (state if generator.random() < 0.7 else 0, number + 1)
        operation = op(kind, *arguments, at=invoked)
        if is_unknown and generator.random() < 0.5:
            if kind != "read":
                operations.append(operation)
            continue
        state = model.step(state, operation)
        if not is_unknown:
            operation.returned, operation.value = returned, state
        if kind != "read" or not is_unknown:
            operations.append(operation)
    return operations


class TestRandomHistories:
    def test_accepts_correct_histories_and_rejects_corrupted_ones(self):
        for seed in range(30):
            generator = random.Random(seed)
            for model in (Counter, Register):
                operations = simulate(model, 200, 4, generator)
                assert check("key", operations, model).is_linearizable, f"seed {seed}"
                # Corrupt one reply so that no order of operations can produce it.
                victim = generator.choice([o for o in operations if o.is_known])
                victim.value += 1_000_000
                assert not check("key", operations, model).is_linearizable, f"seed {seed}, damaged"

    def test_detects_missing_operation(self):
        """Removes one acknowledged addition from the history, and leaves the later replies unchanged."""
        for seed in range(30):
            generator = random.Random(seed)
            operations = [o for o in simulate(Counter, 100, 3, generator, unknown=0) if o.function == "add"]
            operations.remove(generator.choice(operations[:20]))
            assert not check("key", operations, Counter).is_linearizable, f"seed {seed}"

    def test_checks_thousands_of_operations_within_seconds(self):
        generator = random.Random(1)
        for model in (Counter, Register):
            operations = simulate(model, 5000, 6, generator, unknown=0.004)
            start = time.monotonic()
            assert check("key", operations, model).is_linearizable
            assert time.monotonic() - start < 30

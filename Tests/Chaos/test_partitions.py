"""Tests the ownership checker with valid and invalid changelogs."""

import pytest
from partitions import PROGRESS, Record, _PartitionChecker


class NoSchemas:
    """A decoder that returns values unchanged, because the test records are not encoded."""

    @staticmethod
    def decode(value):
        return value


class Changelog:
    """A fake changelog that writes records as silos do. Each silo has its own producer ID."""

    def __init__(self):
        self.records, self.epochs = [], {"a": 0, "b": 0}

    def _add(self, silo, key, value):
        producer = {"a": 100, "b": 200}[silo]
        self.records.append(Record(len(self.records), key, value, producer, self.epochs[silo]))

    def claim(self, silo):
        self._add(silo, b"\0claim/" + silo.encode(), {"silo": silo})

    def delete_claim(self, by, of):
        self._add(by, b"\0claim/" + of.encode(), None)

    def commit(self, silo, sequence, offset=None):
        self._add(silo, b"counter/x", {})
        self._add(silo, PROGRESS, {"sequence": sequence, "nextOffsets": {"t": sequence if offset is None else offset}})

    def checked_report(self):
        checker = _PartitionChecker(0, NoSchemas)
        for record in self.records:
            checker.process(record)
        return checker.report


class TestOwnership:
    @pytest.fixture(autouse=True)
    def create_changelog(self):
        self.log = Changelog()
        self.log.claim("a")
        self.log.commit("a", 1)
        self.log.commit("a", 2)

    def check(self, *expected):
        violations = self.log.checked_report().violations
        assert (len(violations) > 0) == (len(expected) > 0), violations
        for text in expected:
            assert any(text in violation for violation in violations), violations

    def take_over(self):
        self.log.claim("b")
        self.log.delete_claim("b", "a")

    def test_accepts_single_owner(self):
        self.check()

    def test_accepts_takeover(self):
        self.take_over()
        self.log.commit("b", 3)
        self.check()
        assert [silo for _, silo in self.log.checked_report().owners] == ["a", "b"]

    def test_old_owner_may_commit_until_it_is_fenced(self):
        self.log.claim("b")
        self.log.commit("a", 3)
        self.log.delete_claim("b", "a")
        self.log.commit("b", 4)
        self.check()

    def test_accepts_release_and_reclaim(self):
        self.log.delete_claim("a", "a")
        self.log.claim("b")
        self.log.commit("b", 3)
        self.log.delete_claim("b", "b")
        self.log.claim("a")
        self.log.commit("a", 4)
        self.check()

    def test_rejects_zombie_commit_after_new_owner_commits(self):
        self.log.claim("b")
        self.log.commit("b", 3)
        self.log.commit("a", 4)
        self.check("older than that of")

    def test_rejects_zombie_commit_after_its_claim_is_deleted(self):
        self.take_over()
        self.log.commit("a", 3)
        self.check("which has no claim")

    def test_rejects_duplicate_sequence_number(self):
        self.take_over()
        self.log.commit("b", 3)
        self.log.claim("a")
        self.log.commit("a", 3)
        self.check("commit 3 by producer 100 follows commit 3")

    def test_rejects_restored_state_that_lacks_a_commit(self):
        self.take_over()
        self.log.commit("b", 2)
        self.check("commit 2 by producer 200 follows commit 2")

    def test_rejects_skipped_sequence_number(self):
        self.log.commit("a", 4)
        self.check("commit 4 by producer 100 follows commit 2")

    def test_rejects_commit_without_claim(self):
        self.log.commit("b", 3)
        self.check("which has no claim")

    def test_rejects_decreasing_input_offset(self):
        self.log.commit("a", 3, offset=1)
        self.check("goes back from 2 to 1")

    def test_rejects_decreasing_epoch(self):
        self.log.epochs["a"] = 1
        self.log.commit("a", 3)
        self.log.epochs["a"] = 0
        self.log.commit("a", 4)
        self.check("in epoch 0 after epoch 1")

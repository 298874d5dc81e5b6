"""Tests that another spelling of a name, which Swift treats as equal to it, gives no access."""

import pytest
from channels import DECIDE, ChannelCase, quote

SPELLINGS = {
    "sign": ("K-7", "\u212a-7"),
    "mark": ("caf\u00e9", "cafe\u0301"),
    "hangul": ("\uac01", "\uac00\u11a8"),
}


@pytest.mark.parametrize(("name", "twin"), SPELLINGS.values(), ids=SPELLINGS)
class TestSpellings(ChannelCase):
    def test_a_user_cannot_choose_another_spelling_of_an_id(self, name, twin):
        eve = self.user("eve")
        assert eve.try_start("Tagged", {"attributes": {}}, id=twin)[0] == 400
        assert eve.send("POST", f"/v1/conversations/{quote(twin)}", {"agent": "clerk", "text": "hello"})[0] == 400

    def test_another_spelling_of_a_group_cannot_approve(self, name, twin):
        ada = self.user("ada")
        approval = ada.approval_of(ada.start("ask-approval", {"details": "A refund.", "approvers": name}))
        path, body = f"/v1/approvals/{quote(approval)}", {"decision": "approve"}
        assert self.user("eve", DECIDE, [twin]).send("POST", path, body)[0] == 403
        assert self.user("lea", DECIDE, [name]).send("POST", path, body)[0] == 200

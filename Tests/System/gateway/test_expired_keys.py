"""Tests what happens to a response in progress after its API key has expired."""

import json

import pytest
from channels import DECIDE, RUN, ChannelCase, quote
from running import eventually


@pytest.mark.cluster(shared=False)
class TestExpiredKeys(ChannelCase):
    @pytest.mark.parametrize("is_revoked", [True, False])
    def test_the_response_of_an_expired_key_continues_unless_the_key_is_revoked(self, is_revoked):
        lead = self.user("lead", DECIDE, ["lead"])
        ada = self.key_user("ada", RUN, "--expires", "10s")
        message = json.dumps({"agent": "clerk", "text": "raise rent 777123"})
        connection = self.begin_request(ada, "POST /v1/conversations/chat", message, Connection="close")
        approval = eventually("an approval is requested", lambda: lead.get("/v1/approvals"))[0]
        eventually("the key has expired", lambda: ada.send("GET", "/v1/conversations/chat")[0] == 401)
        if is_revoked:
            ada.revoke()
        # Creating a key deletes old ones. When the gateway knows the new key, it also knows the revocation.
        bob = self.key_user("bob")
        eventually("the gateway knows the new key", lambda: bob.send("GET", "/v1/workflows")[0] != 401)

        lead.call("POST", f"/v1/approvals/{quote(approval['id'])}", {"decision": "approve"})
        received = b""
        while b"event: answer" not in received and (data := connection.recv(65_536)):
            received += data
        assert (b"The tool says 777123" in received) != is_revoked

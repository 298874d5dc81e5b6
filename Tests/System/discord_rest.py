"""The REST half of the local Discord server: routes, rate limits and injected faults."""

import asyncio
import dataclasses
import hashlib
import json
import math
import time

import discord_spec
from aiohttp import web

PREFIX = "/api/v10"
MESSAGES = "/channels/{channel_id}/messages"
MESSAGE = MESSAGES + "/{message_id}"
CREATE_MESSAGE, EDIT_MESSAGE, CREATE_THREAD = ("POST", MESSAGES), ("PATCH", MESSAGE), ("POST", MESSAGE + "/threads")
TYPING = ("POST", "/channels/{channel_id}/typing")
CALLBACK = ("POST", "/interactions/{interaction_id}/{interaction_token}/callback")
EDIT_ORIGINAL = ("PATCH", "/webhooks/{webhook_id}/{webhook_token}/messages/@original")
# The number of requests and the window in seconds. Each channel has its own buckets.
LIMITS = {CREATE_MESSAGE: (5, 5), EDIT_MESSAGE: (5, 5), TYPING: (5, 5), EDIT_ORIGINAL: (5, 2)}
GLOBAL_LIMIT = (50, 1)
TEXT_CHANNEL, DIRECT_CHANNEL, THREAD = 0, 1, 11
SUPPRESS_EMBEDS, HAS_THREAD, EPHEMERAL, LOADING = 4, 32, 64, 128


class Refusal(Exception):
    """An error response. `is_violation` means that a correct client never causes it."""

    def __init__(self, status, code, message, is_violation=False):
        self.status = status
        self.body = {"code": code, "message": message}
        self.is_violation = is_violation


def invalid(problem):
    return Refusal(400, 50035, f"Invalid Form Body: {problem}", is_violation=True)


class Bucket:
    """A rate limit whose window starts with its first request."""

    def __init__(self, limit, seconds):
        self.limit, self.seconds = limit, seconds
        self.remaining, self.reset_at = limit, 0

    def take(self):
        if time.monotonic() >= self.reset_at:
            self.remaining, self.reset_at = self.limit, time.monotonic() + self.seconds
        if self.remaining == 0:
            return False
        self.remaining -= 1
        return True

    @property
    def reset_after(self):
        return max(1, math.ceil((self.reset_at - time.monotonic()) * 1000)) / 1000


@dataclasses.dataclass
class Fault:
    """A fault that affects one request. See `DiscordServer.inject`."""

    kind: str
    operation: tuple
    channel: str | None
    text: str = ""
    has_occurred: bool = False


class Rest:
    """Discord's REST API. A handler takes the body, the query and the path's values, and returns a status and body."""

    def __init__(self, server):
        self.server = server
        self.specification = discord_spec.load()
        self.buckets = {}
        self.global_bucket = Bucket(*GLOBAL_LIMIT)
        self.faults = []
        self.nonces = {}
        self.handlers = {
            ("GET", "/gateway/bot"): self.get_gateway,
            ("GET", "/users/@me"): self.get_user,
            ("GET", "/applications/@me"): self.get_application,
            ("GET", "/oauth2/applications/@me"): self.get_application,
            ("PUT", "/applications/{application_id}/commands"): self.set_commands,
            ("GET", "/channels/{channel_id}"): self.get_channel,
            ("GET", MESSAGES): self.list_messages,
            ("GET", MESSAGE): self.get_message,
            ("DELETE", MESSAGE): self.delete_message,
            CREATE_MESSAGE: self.create_message,
            EDIT_MESSAGE: self.edit_message,
            CREATE_THREAD: self.create_thread,
            TYPING: self.show_typing,
            CALLBACK: self.acknowledge_interaction,
            EDIT_ORIGINAL: self.edit_original,
        }

    def add_routes(self, router):
        for method, route in self.handlers:
            router.add_route(method, PREFIX + route, self.serve)
        router.add_get("/attachments/{channel}/{id}/{name}", self.download)
        router.add_route("*", "/{path:.+}", self.reject_route)

    async def reject_route(self, request):
        self.server.violations.append(f"{request.method} {request.path}: The route does not exist.")
        return respond(404, {"code": 0, "message": "404: Not Found"})

    async def download(self, request):
        if "Authorization" in request.headers:
            self.server.violations.append("The client sent its token to the CDN.")
        file = self.server.files.get(request.match_info["id"])
        if not file or request.query.get("hm") != file["signature"]:
            return web.Response(status=404, text="This content is no longer available.")
        return web.Response(body=file["data"], content_type=file["media_type"].split(";")[0])

    async def serve(self, request):
        operation = (request.method, request.match_info.route.resource.canonical.removeprefix(PREFIX))
        values, headers, fault = dict(request.match_info), {}, None
        data = await request.read()
        try:
            self._authenticate(request, operation)
            body = self._parse(request, operation, data)
            fault = self._take_fault(operation, values.get("channel_id"), data.decode(errors="replace"))
            if fault == "500":
                return respond(500, {"code": 0, "message": "500: Internal Server Error"})
            if limited := self._limit(operation, values, headers, is_forced=fault == "429"):
                status, result = 429, limited
            else:
                status, result = self.handlers[operation](body, request.query, **values)
        except Refusal as refusal:
            status, result = refusal.status, refusal.body
            if refusal.is_violation:
                self.server.violations.append(f"{request.method} {request.path}: {result['message']}")
        if self.specification:
            for problem in self.specification.check_response(*operation, status, result):
                self.server.violations.append(f"The server's response to {request.method} {request.path}: {problem}")
        self.server.requests.append((request.method, request.path.removeprefix(PREFIX), status))
        while fault == "hang" and request.transport and not self.server.is_stopping:
            await asyncio.sleep(0.05)
        if fault in ("drop", "hang") and request.transport:
            request.transport.abort()
        return respond(status, result, headers)

    def _authenticate(self, request, operation):
        # The path of an interaction's route contains its own token.
        if operation in (CALLBACK, EDIT_ORIGINAL):
            return
        if not request.headers.get("User-Agent", "").startswith("DiscordBot ("):
            raise Refusal(403, 40333, "The User-Agent must be DiscordBot (url, version).", is_violation=True)
        if request.headers.get("Authorization") != f"Bot {self.server.token}":
            self.server.rejected_tokens += 1
            raise Refusal(401, 0, "401: Unauthorized")

    def _parse(self, request, operation, data):
        if data and request.content_type != "application/json":
            raise invalid("The Content-Type must be application/json.")
        try:
            body = json.loads(data) if data else None
        except ValueError:
            raise Refusal(400, 50109, "The request body contains invalid JSON.", is_violation=True) from None
        if self.specification:
            if problems := self.specification.check_request(*operation, request.match_info, request.query, body):
                raise invalid(" ".join(problems))
        return body

    def _take_fault(self, operation, channel, body):
        for fault in self.faults:
            matches = fault.operation == operation and fault.channel in (None, channel) and fault.text in body
            if matches and not fault.has_occurred:
                fault.has_occurred = True
                return fault.kind
        return None

    def _limit(self, operation, values, headers, is_forced):
        """Counts a request and adds the rate-limit headers. Returns the body of a 429 if it exceeds a limit."""
        is_global = operation not in (CALLBACK, EDIT_ORIGINAL) and not self.global_bucket.take()
        if is_global:
            bucket = self.global_bucket
            headers["X-RateLimit-Global"] = "true"
        else:
            resource = values.get("channel_id") or values.get("webhook_token") or values.get("interaction_token")
            bucket = self.buckets.setdefault((operation, resource), Bucket(*LIMITS.get(operation, GLOBAL_LIMIT)))
            if is_forced:
                bucket.remaining, bucket.reset_at = 0, time.monotonic() + 0.75
            is_allowed = bucket.take()
            headers["X-RateLimit-Limit"] = str(bucket.limit)
            headers["X-RateLimit-Remaining"] = str(bucket.remaining)
            headers["X-RateLimit-Reset"] = f"{time.time() + bucket.reset_after:.3f}"
            headers["X-RateLimit-Reset-After"] = f"{bucket.reset_after:.3f}"
            headers["X-RateLimit-Bucket"] = hashlib.sha256(repr(operation).encode()).hexdigest()[:32]
            if is_allowed:
                return None
        if not is_forced:
            self.server.exceeded_limits.append("global" if is_global else " ".join(operation))
        headers["X-RateLimit-Scope"] = "global" if is_global else "user"
        headers["Retry-After"] = str(math.ceil(bucket.reset_after))
        message = "You are being rate limited."
        return {"code": 0, "message": message, "retry_after": bucket.reset_after, "global": is_global}

    def _channel(self, channel_id):
        if channel_id not in self.server.channels:
            raise Refusal(404, 10003, "Unknown Channel")
        return self.server.channels[channel_id]

    def _message(self, channel_id, message_id):
        if message_id not in self.server.history[self._channel(channel_id)["id"]]:
            raise Refusal(404, 10008, "Unknown Message")
        return self.server.history[channel_id][message_id]

    def _readable(self, message):
        return message if self.server.allows_content else self.server.without_content(message)

    def get_gateway(self, body, query):
        remaining = 1000 - self.server.gateway.identifies
        limit = {"total": 1000, "remaining": remaining, "reset_after": 86_400_000, "max_concurrency": 1}
        return 200, {"url": self.server.gateway_url, "shards": 1, "session_start_limit": limit}

    def get_user(self, body, query):
        return 200, self.server.bot | {"mfa_enabled": False, "locale": "en-US"}

    def get_application(self, body, query):
        return 200, {
            "id": self.server.application, "name": "Desk", "icon": None, "description": "", "type": None,
            "bot": self.server.bot, "bot_public": False, "bot_require_code_grant": False, "verify_key": "0" * 64,
            "flags": 0, "flags_new": "0", "redirect_uris": [], "interactions_endpoint_url": None,
            "role_connections_verification_url": None, "owner": self.server.owner, "team": None,
            "approximate_guild_count": len(self.server.guilds), "approximate_user_install_count": 0,
            "approximate_user_authorization_count": 0, "explicit_content_filter": 0, "eligible_oauth2_scopes": [],
        }  # fmt: skip

    def set_commands(self, body, query, application_id):
        if application_id != self.server.application:
            raise Refusal(403, 50001, "Missing Access", is_violation=True)
        commands = {}
        for command in body:
            options = command.get("options") or []
            required = [bool(option.get("required")) for option in options]
            if required != sorted(required, reverse=True):
                raise invalid("Required options must be placed before optional ones.")
            if any(item["name"] != item["name"].lower() or not item.get("description") for item in [command, *options]):
                raise invalid("Each command and option needs a lowercase name and a description.")
            commands[command["name"]] = {
                "id": self.server.new_id(), "application_id": application_id, "version": self.server.new_id(),
                "default_member_permissions": None, "type": 1, "name": command["name"],
                "description": command["description"], "options": options,
            }  # fmt: skip
        self.server.commands = commands
        return 200, list(commands.values())

    def get_channel(self, body, query, channel_id):
        return 200, self._channel(channel_id)

    def show_typing(self, body, query, channel_id):
        self._channel(channel_id)
        return 204, None

    def get_message(self, body, query, channel_id, message_id):
        return 200, self._readable(self._message(channel_id, message_id))

    def list_messages(self, body, query, channel_id):
        """Returns the page that is closest to `after` or `before`, always with the newest message first."""
        after, before, limit = int(query.get("after", 0)), int(query.get("before", 2**64)), int(query.get("limit", 50))
        if not 1 <= limit <= 100:
            raise invalid("The limit must be from 1 to 100.")
        history = self.server.history[self._channel(channel_id)["id"]]
        found = [message for message in history.values() if after < int(message["id"]) < before]
        page = found[:limit] if "after" in query else found[-limit:]
        return 200, [self._readable(message) for message in reversed(page)]

    def create_message(self, body, query, channel_id):
        self._channel(channel_id)
        nonce = body.get("nonce")
        if len(str(nonce)) > 25:
            raise invalid("The nonce must have at most 25 characters.")
        message = self._apply(body, self.server.new_message(channel_id, self.server.bot))
        # A nonce is unique for its author, not for its channel.
        earlier, at = self.nonces.get(nonce, (None, 0))
        if earlier and body.get("enforce_nonce") and time.monotonic() < at + self.server.nonce_seconds:
            return 200, earlier | {"nonce": nonce}
        if reference := body.get("message_reference"):
            target = str(reference["message_id"])
            if target in self.server.history[channel_id]:
                message["type"] = 19
                message["message_reference"] = {"type": 0, "channel_id": channel_id, "message_id": target}
            elif reference.get("fail_if_not_exists", True):
                raise Refusal(400, 50035, "Invalid Form Body: The referenced message is not in this channel.")
        extra = {}
        if nonce is not None:
            self.nonces[nonce], extra = (message, time.monotonic()), {"nonce": nonce}
        self.server.writes[message["id"]].append(body)
        self.server.publish("MESSAGE_CREATE", message, extra)
        return 200, message | extra

    def edit_message(self, body, query, channel_id, message_id):
        message = self._message(channel_id, message_id)
        if message["author"] != self.server.bot:
            raise Refusal(403, 50005, "Cannot edit a message authored by another user", is_violation=True)
        if message["type"] == 21:
            raise Refusal(403, 50021, "Cannot execute action on a system message", is_violation=True)
        return 200, self._edit(body, message)

    def _edit(self, body, message):
        message.update(self._apply(body, message), edited_timestamp=self.server.timestamp())
        message["flags"] &= ~LOADING
        self.server.writes[message["id"]].append(body)
        if not message["flags"] & EPHEMERAL:
            self.server.publish("MESSAGE_UPDATE", message)
        return message

    def _apply(self, body, message):
        """Returns a copy of a message with the fields of a request, and checks the limits that apply to bots."""
        message = dict(message)
        if "content" in body:
            if len(body["content"] or "") > 2000:
                raise invalid("The content must have at most 2,000 characters.")
            message["content"] = (body["content"] or "").strip()
        if body.get("flags") is not None:
            message["flags"] = message["flags"] & ~SUPPRESS_EMBEDS | body["flags"] & SUPPRESS_EMBEDS
        if "components" in body:
            message["components"] = number_components(body["components"] or [])
        if not message["content"] and not message["components"]:
            raise Refusal(400, 50006, "Cannot send an empty message", is_violation=True)
        return message

    def delete_message(self, body, query, channel_id, message_id):
        self._message(channel_id, message_id)
        del self.server.history[channel_id][message_id]
        self.server.dispatch_in(channel_id, "MESSAGE_DELETE", {"id": message_id, "channel_id": channel_id})
        return 204, None

    def create_thread(self, body, query, channel_id, message_id):
        message = self._message(channel_id, message_id)
        if self.server.channels[channel_id]["type"] != TEXT_CHANNEL:
            raise Refusal(400, 50024, "Cannot execute action on this channel type")
        if not 1 <= len(body["name"].strip()) <= 100:
            raise invalid("The name must have from 1 to 100 characters.")
        if message_id in self.server.channels:
            raise Refusal(400, 160004, "A thread has already been created for this message")
        return 201, self.server.open_thread(message, body["name"].strip(), self.server.bot)

    def acknowledge_interaction(self, body, query, interaction_id, interaction_token):
        interaction = self.server.interactions.get(interaction_token)
        if interaction and interaction.callback:
            raise Refusal(400, 40060, "Interaction has already been acknowledged.")
        if not interaction or interaction.id != interaction_id or time.monotonic() > interaction.created_at + 3:
            raise Refusal(404, 10062, "Unknown interaction")
        kind, data = body["type"], body.get("data") or {}
        if kind in (4, 5):
            message = self.server.new_message(interaction.channel, self.server.bot)
            message["flags"] = (data.get("flags") or 0) & EPHEMERAL | (LOADING if kind == 5 else 0)
            message = self._apply(data, message) if kind == 4 else message
            if not message["flags"] & EPHEMERAL:
                self.server.publish("MESSAGE_CREATE", message)
        elif kind in (6, 7) and interaction.message:
            message = self._edit(data, interaction.message) if kind == 7 else interaction.message
        else:
            raise invalid(f"The callback type {kind} does not apply to this interaction.")
        interaction.original, interaction.callback = message, body
        if query.get("with_response", "").lower() not in ("true", "1"):
            return 204, None
        summary = {"id": interaction_id, "type": 3 if interaction.message else 2, "response_message_id": message["id"]}
        return 200, {"interaction": summary} | (
            {"resource": {"type": kind, "message": message}} if kind in (4, 7) else {}
        )

    def edit_original(self, body, query, webhook_id, webhook_token):
        interaction = self.server.interactions.get(webhook_token)
        if webhook_id != self.server.application or not interaction or not interaction.callback:
            raise Refusal(404, 10015, "Unknown Webhook")
        if time.monotonic() > interaction.created_at + 15 * 60:
            raise Refusal(401, 50027, "Invalid Webhook Token")
        message = self._edit(body, interaction.original)
        interaction.reply = message["content"]
        return 200, message


def number_components(rows):
    """Returns action rows with the ids that Discord assigns to their components."""
    custom_ids = [item["custom_id"] for row in rows for item in row["components"] if "custom_id" in item]
    if len(set(custom_ids)) < len(custom_ids) or any(len(custom_id) > 100 for custom_id in custom_ids):
        raise invalid("Each custom_id must be unique and have at most 100 characters.")
    ids = iter(range(1, 100))
    return [
        row | {"id": next(ids), "components": [item | {"id": next(ids)} for item in row["components"]]} for row in rows
    ]


def respond(status, body, headers=None):
    # discord.py requires a Content-Type without a charset, and treats a 429 without Via as a ban by Cloudflare.
    headers = {"Via": "1.1 google"} | (headers or {})
    if body is None:
        return web.Response(status=status, headers=headers)
    return web.Response(status=status, body=json.dumps(body).encode(), content_type="application/json", headers=headers)

"""The WebSocket half of the local Discord server: connections, sessions, heartbeats and resuming.

A session outlives its connection. It numbers and keeps its events, so that a later connection can resume it. Events
that occur while there is no session are lost, as they are in Discord. Frames are never compressed.
"""

import asyncio
import contextlib
import json
import secrets
import time

from aiohttp import WSMsgType, web

DISPATCH, HEARTBEAT, IDENTIFY, RESUME, RECONNECT, INVALID_SESSION, HELLO, ACK = 0, 1, 2, 6, 7, 9, 10, 11
GUILDS, GUILD_MESSAGES, DIRECT_MESSAGES, MESSAGE_CONTENT = 1, 1 << 9, 1 << 12, 1 << 15
# Presence updates, voice state updates and member requests are valid, but have no effect here.
IGNORED_OPCODES = (3, 4, 8)
SESSION_ENDING_CODES = (4003, 4004, 4007, 4009, 4010, 4011, 4012, 4013, 4014)


class Connection:
    """A WebSocket with a queue that keeps its outgoing frames in order."""

    def __init__(self, socket, is_resume_url):
        self.socket = socket
        self.is_resume_url = is_resume_url
        self.session = None
        self.is_acknowledging = True
        self.frame_times = []
        self.outgoing = asyncio.Queue()

    def send(self, op, data=None, sequence=None, name=None):
        self.outgoing.put_nowait(json.dumps({"op": op, "d": data, "s": sequence, "t": name}))

    async def write(self):
        """Sends the queued frames until it reaches a close code."""
        with contextlib.suppress(ConnectionError):
            while isinstance(item := await self.outgoing.get(), str):
                await self.socket.send_str(item)
            await self.socket.close(code=item)


class Session:
    def __init__(self, intents):
        self.id = secrets.token_hex(16)
        self.intents = intents
        self.events = []
        self.connection = None

    def dispatch(self, name, data):
        # The copy keeps later edits of a message out of the replay.
        self.events.append((name, json.loads(json.dumps(data))))
        if self.connection:
            self.connection.send(DISPATCH, data, len(self.events), name)


class Gateway:
    """Discord's Gateway. Tests can read its counters from any thread, but its methods run on the server's loop."""

    def __init__(self, server):
        self.server = server
        self.heartbeat_milliseconds = 41_250
        self.sessions = {}
        self.connections = set()
        self.identifies = self.resumes = self.heartbeats = self.peak_connections = 0
        self.client_close_codes = []

    @property
    def is_connected(self):
        return any(session.connection for session in list(self.sessions.values()))

    def dispatch(self, name, data, intent=0, without_content=None):
        """Sends an event to the sessions with `intent`. Those without the content intent get `without_content`."""
        for session in self.sessions.values():
            if session.intents & intent == intent:
                session.dispatch(name, data if session.intents & MESSAGE_CONTENT else without_content or data)

    async def serve(self, request):
        socket = web.WebSocketResponse(autoclose=False, compress=False, timeout=1)
        await socket.prepare(request)
        port = request.transport.get_extra_info("sockname")[1]
        connection = Connection(socket, is_resume_url=port == self.server.resume_port)
        self.connections.add(connection)
        self.peak_connections = max(self.peak_connections, len(self.connections))
        writer = asyncio.create_task(connection.write())
        if (request.query.get("v"), request.query.get("encoding")) == ("10", "json"):
            connection.send(HELLO, {"heartbeat_interval": self.heartbeat_milliseconds})
        else:
            self._refuse(connection, 4012, f"The query must have v=10 and encoding=json: {request.query_string}")
        while connection in self.connections:
            frame = await socket.receive()
            if connection not in self.connections:
                break
            if frame.type in (WSMsgType.TEXT, WSMsgType.BINARY):
                self._receive(connection, frame.data)
                continue
            if frame.type == WSMsgType.CLOSE:
                self.client_close_codes.append(frame.data)
                if frame.data in (1000, 1001):
                    self._end_session(connection)
            self.close(connection, 1000)
        await writer
        return socket

    def close(self, connection, code):
        if code in SESSION_ENDING_CODES:
            self._end_session(connection)
        self._detach(connection)
        self.connections.discard(connection)
        connection.outgoing.put_nowait(code)

    def invalidate(self, connection, is_resumable):
        if not is_resumable:
            self._end_session(connection)
        self._detach(connection)
        connection.send(INVALID_SESSION, is_resumable)

    def _detach(self, connection):
        if connection.session:
            connection.session.connection = None
            connection.session = None

    def _end_session(self, connection):
        if connection.session:
            del self.sessions[connection.session.id]

    def _refuse(self, connection, code, problem):
        self.server.violations.append(f"Gateway: {problem}")
        self.close(connection, code)

    def _receive(self, connection, text):
        now = time.monotonic()
        connection.frame_times = [at for at in connection.frame_times if at > now - 60] + [now]
        if len(connection.frame_times) > 120:
            return self._refuse(connection, 4008, "The client sent more than 120 frames in a minute.")
        if len(text) > 4096:
            return self._refuse(connection, 4002, "A frame is larger than 4,096 bytes.")
        try:
            frame = json.loads(text)
            self._perform(connection, frame["op"], frame["d"])
        except (ValueError, KeyError, TypeError) as error:
            self._refuse(connection, 4002, f"A frame is malformed ({error!r}): {text[:200]}")

    def _perform(self, connection, op, data):
        if op == HEARTBEAT:
            if data is not None and not isinstance(data, int):
                raise TypeError("A heartbeat must have a sequence number or null.")
            self.heartbeats += 1
            if connection.is_acknowledging:
                connection.send(ACK)
        elif op in IGNORED_OPCODES:
            if not connection.session:
                self._refuse(connection, 4003, f"The client sent opcode {op} before it identified.")
        elif op not in (IDENTIFY, RESUME):
            self._refuse(connection, 4001, f"Opcode {op!r} does not exist.")
        elif connection.session:
            self._refuse(connection, 4005, "The connection already has a session.")
        elif data["token"] not in (self.server.token, f"Bot {self.server.token}"):
            self.server.rejected_tokens += 1
            self.close(connection, 4004)
        elif op == IDENTIFY:
            self._identify(connection, data)
        else:
            self._resume(connection, data)

    def _identify(self, connection, data):
        if not {"os", "browser", "device"} <= set(data["properties"]):
            raise KeyError("The properties must include os, browser and device.")
        self.identifies += 1
        if data["intents"] & MESSAGE_CONTENT and not self.server.allows_content:
            return self.close(connection, 4014)
        session = Session(data["intents"])
        self.sessions[session.id] = session
        session.connection, connection.session = connection, session
        ready = {
            "v": 10,
            "user": self.server.bot,
            "guilds": [{"id": guild, "unavailable": True} for guild in self.server.guilds],
            "session_id": session.id,
            "resume_gateway_url": self.server.resume_url,
            "application": {"id": self.server.application, "flags": 0},
        }
        session.dispatch("READY", ready)
        if session.intents & GUILDS:
            for guild in self.server.guilds:
                session.dispatch("GUILD_CREATE", self.server.describe_guild(guild))

    def _resume(self, connection, data):
        if not connection.is_resume_url:
            self.server.violations.append("Gateway: The client did not resume at resume_gateway_url.")
        if not (session := self.sessions.get(data["session_id"])):
            return connection.send(INVALID_SESSION, False)
        if not 0 <= data["seq"] <= len(session.events):
            return self._refuse(connection, 4007, f"The session never sent sequence number {data['seq']}.")
        if session.connection:
            self.close(session.connection, 4000)
        session.connection, connection.session = connection, session
        for sequence, (name, event) in enumerate(session.events[data["seq"] :], data["seq"] + 1):
            if name not in ("READY", "RESUMED"):
                connection.send(DISPATCH, event, sequence, name)
        session.dispatch("RESUMED", {})
        self.resumes += 1

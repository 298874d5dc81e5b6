// The tab's connection to `/v1/ws`. It opens on demand, reconnects with backoff, and closes while the tab is hidden.
//
// The gateway keeps no state for a client. After a lost connection, each request is sent again and each stream resumes
// from its cursor.
import {api, apiKey, sleep} from './base.js';

/// The gateway's limit for one request, in bytes.
const maximumSize = 256 << 10;
const retryableCodes = new Set(['disconnected', 'unavailable', 'overloaded', 'deadlineExceeded']);
const failure = (code, message) => Object.assign(new Error(message), {code});
const disconnected = failure('disconnected', 'The gateway is not responding. Reconnecting…');
const blocked = failure('blocked', 'The gateway responds to HTTP requests, but its WebSocket connection fails. '
  + 'If you use a proxy, it must forward the Host, Upgrade and Connection headers for /v1/ws.');

/// The requests and streams that are in progress, by id.
const calls = new Map();
/// The functions that receive the state of the connection.
const watchers = new Set();
/// The open socket, the controller of the loop that maintains it, and the last reported state.
let socket, loop, state;
/// The API key of the previous connection, or `undefined` before the first one.
let previousKey;
let lastID = 0;

document.addEventListener('visibilitychange', () => {
  if (!document.hidden) return connect();
  loop?.abort();
  loop = state = undefined;
});

/// Keeps the connection open, and reports its state until `signal` aborts.
export function watchConnection(onState, signal) {
  watchers.add(onState);
  signal.addEventListener('abort', () => watchers.delete(onState));
  if (state) onState(...state);
  connect();
}

/// Sends a request and returns its result. The request must be idempotent, because it is retried after a lost
/// connection or an outage.
export async function request(body, signal) {
  return (await retry(() => exchange(body, message => message.type === 'result', signal), signal)).data;
}

/// Follows a stream until it ends. It throws if the gateway refuses the stream or `signal` aborts.
///
/// `body.after` is updated to the latest cursor. `onOpen` runs each time the stream starts or resumes, and events
/// without a cursor may then arrive again.
export async function stream(body, {onOpen, onEvent}, signal) {
  await retry(() => exchange(body, ({type, event, cursor, data}) => {
    if (cursor !== undefined) body.after = cursor;
    if (type === 'result') onOpen?.(data);
    if (type === 'event') onEvent(event, data);
    return type === 'end';
  }, signal), signal);
}

async function retry(run, signal) {
  for (let backoff = 250; ; backoff = Math.min(backoff * 2, 4000)) {
    try { return await run(); } catch (error) {
      if (!retryableCodes.has(error.code)) throw error;
      // After a lost connection, the next attempt already waits for the new connection.
      if (error !== disconnected) await sleep(backoff, signal);
    }
  }
}

/// Sends one request as soon as the connection is open. Returns the first response for which `isLast` is true.
function exchange(body, isLast, signal) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const id = String(++lastID), text = JSON.stringify({...body, id}), isStream = body.type.startsWith('follow');
    if (new Blob([text]).size > maximumSize) {
      throw failure('tooLarge', `The message is larger than ${maximumSize >> 10} KiB. Shorten it, or send it through the HTTP API.`);
    }
    const finish = (settle, value) => {
      calls.delete(id);
      signal.removeEventListener('abort', cancel);
      settle(value);
    };
    const cancel = () => {
      if (isStream) unfollow(id);
      finish(reject, signal.reason);
    };
    signal.addEventListener('abort', cancel);
    calls.set(id, {text, isStream, fail: error => finish(reject, error), receive(message) {
      const {error} = message;
      if (error) finish(reject, failure(error.code, [error.message, error.nextStep].filter(Boolean).join(' ')));
      else if (isLast(message)) finish(resolve, message);
    }});
    transmit(text);
    connect();
  });
}

function transmit(text) { if (socket?.readyState === WebSocket.OPEN && !document.hidden) socket.send(text); }
function unfollow(stream) { transmit(JSON.stringify({type: 'unfollow', id: String(++lastID), stream})); }

/// Fails the calls in progress. Streams outlast a blocked connection, so that they resume if it recovers.
function failCalls(error) {
  for (const call of [...calls.values()]) if (error !== blocked || !call.isStream) call.fail(error);
}

function report(...latest) {
  state = latest;
  for (const watcher of watchers) watcher(...latest);
}

// MARK: The connection

const isNeeded = () => calls.size + watchers.size > 0;

function connect() {
  if (loop || document.hidden || !isNeeded()) return;
  const current = loop = new AbortController();
  maintain(current.signal).finally(() => { if (loop === current) loop = state = undefined; });
}

/// Reconnects until the connection is no longer needed or the gateway refuses the credential with status 403.
async function maintain(signal) {
  let backoff = 250, previous;
  while (!signal.aborted && isNeeded()) {
    const key = apiKey(), start = performance.now(), {wasOpen, code} = await serve(key, signal);
    if (signal.aborted) return;
    if (wasOpen) {
      previous = undefined;
      if (performance.now() - start > 5000) backoff = 250;
      // Sending the same requests again after code 1009 would close the next connection too.
      failCalls(code === 1009 ? failure('tooLarge', 'The message is too large for the gateway or a proxy.') : disconnected);
      report('lost', code === 1008 ? failure('unauthorized', 'The API key was revoked or has expired.')
        : code === 1012 ? failure('disconnected', 'The gateway is restarting. Reconnecting…') : disconnected);
    }
    if (!wasOpen || code === 1008) {
      const cause = await diagnose(signal);
      if (signal.aborted) return;
      if (key !== apiKey()) { previous = undefined; continue; }
      // The gateway may have started between the upgrade and the probe, so only a repeated result is conclusive.
      const isConclusive = cause.code === previous?.code && cause.code !== 'disconnected';
      previous = cause;
      if (isConclusive) failCalls(cause);
      if (isConclusive || cause.code === 'disconnected') report('lost', cause);
      if (isConclusive && cause.code === 'forbidden') return;
    }
    // The random factor keeps the clients of a stopped gateway from reconnecting at the same time.
    await sleep(backoff * (0.5 + Math.random() / 2), signal);
    backoff = Math.min(backoff * 2, previous === blocked ? 30_000 : 4000);
  }
}

/// Returns the likely cause of a failed upgrade. Browsers hide the status of an upgrade, so this sends an HTTP request,
/// which also prompts for an API key if one is required.
async function diagnose(signal) {
  try {
    await api('/v1/me', {signal});
    return blocked;
  } catch (error) {
    return error.status === 403 ? failure('forbidden', error.message) : error.status ? failure('disconnected', error.message) : disconnected;
  }
}

/// Runs one connection, and returns whether it opened and its close code.
function serve(key, signal) {
  return new Promise(resolve => {
    // Valid keys contain only characters that are allowed in a subprotocol. Other characters would throw an error.
    const protocols = ['orchestra.v1', .../^[\w.~+-]+$/.test(key ?? '') ? [`bearer.${key}`] : []];
    const current = new WebSocket(`${location.origin.replace(/^http/, 'ws')}/v1/ws`, protocols);
    let wasOpen = false, silentIntervals = 0;
    // Scripts cannot see the gateway's pings, so a request without an effect checks that the connection still works.
    const heartbeat = setInterval(() => {
      if (!wasOpen || ++silentIntervals > 3) close();
      else unfollow('heartbeat');
    }, 15_000);
    function close({code} = {}) {
      clearInterval(heartbeat);
      signal.removeEventListener('abort', close);
      current.onopen = current.onmessage = current.onclose = socket = null;
      current.close();
      resolve({wasOpen, code});
      if (signal.aborted) failCalls(disconnected);
    }
    signal.addEventListener('abort', close);
    current.onclose = close;
    current.onmessage = ({data}) => {
      silentIntervals = 0;
      const message = JSON.parse(data);
      calls.get(message.id)?.receive(message);
    };
    current.onopen = () => {
      // The new key may belong to another user, for whom the cursors are not valid.
      if (previousKey !== undefined && previousKey !== key) dispatchEvent(new Event('apikeychange'));
      [socket, wasOpen, previousKey] = [current, true, key];
      for (const {text} of calls.values()) transmit(text);
      report('live');
    };
  });
}

// Helpers for all views: DOM elements, API calls, event streams, and formatting of times and numbers.

const svgTags = new Set(['svg', 'path', 'text', 'g', 'title', 'circle', 'rect']);

/// Creates an element. Children are elements or text, never markup. A property that starts with `on` is an event
/// listener.
export function h(tag, properties = {}, ...children) {
  const element = svgTags.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (name === 'style') for (const [key, text] of Object.entries(value)) element.style.setProperty(key, text);
    else element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...children.flat(Infinity).filter(child => child !== undefined && child !== null && child !== false));
  if (element.matches('textarea.grows') && !CSS.supports('field-sizing', 'content')) keepFittedToText(element);
  return element;
}

/// Makes a text area as tall as its text in browsers that cannot do so with CSS. An approver must see every line.
function keepFittedToText(area) {
  const fit = () => {
    area.style.height = 'auto';
    area.style.height = `${area.scrollHeight + area.offsetHeight - area.clientHeight}px`;
  };
  area.addEventListener('input', fit);
  new ResizeObserver(() => requestAnimationFrame(fit)).observe(area);
}

/// Replaces an element's children, and preserves the focus, the caret position and the selected row.
export function show(element, ...children) {
  const active = document.activeElement;
  const key = element.contains(active) ? active.dataset.key : undefined;
  const caret = key && typeof active.selectionStart === 'number' ? [active.selectionStart, active.selectionEnd] : undefined;
  const chosen = element.querySelector('.chosen')?.dataset.row;
  element.replaceChildren(...children.flat(Infinity).filter(child => child));
  const again = key && element.querySelector(`[data-key="${CSS.escape(key)}"]`);
  if (again) {
    again.focus({preventScroll: true});
    if (caret && again.setSelectionRange) again.setSelectionRange(...caret);
  }
  if (chosen) element.querySelector(`[data-row="${CSS.escape(chosen)}"]`)?.classList.add('chosen');
}

let usedUntil = 0;
for (const [event, time] of [['pointerdown', Infinity], ['pointerup', 100], ['pointercancel', 100], ['input', 2000]]) {
  addEventListener(event, () => { usedUntil = performance.now() + time; }, true);
}

/// Waits while the user clicks, types or selects text, because a redraw would interrupt that.
/// It waits at most 30 seconds, because the user may have left text selected.
export async function idle() {
  const end = performance.now() + 30_000;
  while (performance.now() < end && (performance.now() < usedUntil || !getSelection().isCollapsed)) {
    await new Promise(resolve => setTimeout(resolve, 100));
  }
}

/// Waits for some milliseconds, or until `signal` aborts.
export function sleep(time, signal) {
  return new Promise(resolve => {
    const finish = () => { clearTimeout(timer); signal.removeEventListener('abort', finish); resolve(); };
    const timer = setTimeout(finish, time);
    signal.addEventListener('abort', finish);
  });
}

/// Calls `run` repeatedly until the user leaves the view or lacks permission. An error replaces the element's content.
export async function poll(element, interval, signal, run) {
  while (!signal.aborted) {
    try { await run(); } catch (error) {
      if (signal.aborted) return;
      show(element, failure(error));
      if (error.status === 403) return;
    }
    await sleep(interval, signal);
    await idle();
  }
}

/// Returns a function that calls `run` at most once every `interval` milliseconds, and less often if `run` is slow.
/// Calls that arrive in the meantime are combined into one trailing call.
export function throttle(run, interval, signal) {
  let waits = false, again = false;
  return async function call() {
    if (waits) { again = true; return; }
    waits = true;
    await idle();
    const start = performance.now();
    await run().catch(() => {});
    const rest = Math.max(interval, 5 * (performance.now() - start));
    setTimeout(() => { waits = false; if (again && !signal.aborted) { again = false; call(); } }, rest);
  };
}

// MARK: The API

let key = sessionStorage.getItem('key');

export const apiKey = () => key;

function headers(more) { return key ? {...more, authorization: `Bearer ${key}`} : more; }

/// An error response, with the gateway's message.
export class Problem extends Error {
  constructor(status, body) {
    super([body?.detail ?? `The gateway responded with status ${status}.`, body?.nextStep].filter(Boolean).join(' '));
    this.status = status;
  }
}

/// Calls the API, and prompts for an API key if one is required. A list that may be partial has the property
/// `incomplete`.
/// `once` is an idempotency key. A `body` that is a file is sent as it is, and `isFile` returns the response as one.
export async function api(path, {method = 'GET', body, signal, once, isFile} = {}) {
  const isJSON = body !== undefined && !(body instanceof Blob);
  while (true) {
    const response = await fetch(path, {
      method, signal, body: isJSON ? JSON.stringify(body) : body,
      headers: headers({...isJSON && {'content-type': 'application/json'}, ...once && {'idempotency-key': once}}),
    });
    if (response.ok && isFile) return response.blob();
    const answer = response.status === 204 ? null : await response.json().catch(() => null);
    if (response.ok) return response.headers.has('incomplete') ? Object.assign(answer, {incomplete: true}) : answer;
    if (response.status !== 401) throw new Problem(response.status, answer);
    await askForKey(answer?.detail);
  }
}

let asking;
function askForKey(reason) {
  asking ??= dialog('API key required', close => {
    const input = h('input', {type: 'password', autocomplete: 'off', required: true});
    return h('form', {class: 'stack', onsubmit: event => {
      event.preventDefault();
      // Text that is copied from a chat or a document can contain invisible characters.
      key = input.value.replace(/[^\x21-\x7e]/g, '');
      sessionStorage.setItem('key', key);
      close();
    }}, h('p', {class: 'muted'}, `${reason ? `${reason} ` : ''}The key is stored for this tab only. To remove it, press ? and choose "Forget API key".`), h('label', {}, 'API key', input),
    h('button', {class: 'main'}, 'Continue'));
  }).finally(() => { asking = undefined; });
  return asking;
}

/// Reads the next chunk of a stream. Gateways send a ping every 15 seconds, so a long silence means that the connection
/// is lost.
async function read(reader) {
  let timer;
  const silence = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error('The gateway stopped responding.')), 45_000);
  });
  try { return await Promise.race([reader.read(), silence]); } finally { clearTimeout(timer); }
}

/// Reads the Server-Sent Events of a response.
async function readEvents(response, onEvent) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  try {
    while (true) {
      const {done, value} = await read(reader);
      if (done) return;
      const blocks = (text + value).split('\n\n');
      text = blocks.pop();
      for (const block of blocks) {
        const fields = Object.fromEntries(block.split('\n').map(line => {
          const colon = line.indexOf(':');
          return [line.slice(0, colon), line.slice(colon + 1).trimStart()];
        }));
        if (fields.data) onEvent(fields);
      }
    }
  } finally { reader.cancel().catch(() => {}); }
}

/// Subscribes to Server-Sent Events until `signal` aborts. It reconnects automatically and resumes after the last
/// event.
export async function follow(path, onEvent, onState, signal) {
  let last, backoff = 250;
  while (!signal.aborted) {
    try {
      const response = await fetch(path, {headers: headers(last ? {'last-event-id': last} : {}), signal});
      if (response.status === 401) {
        await askForKey((await response.json().catch(() => null))?.detail);
        continue;
      }
      if (!response.ok) throw new Problem(response.status, await response.json().catch(() => null));
      onState('live');
      backoff = 250;
      await readEvents(response, ({id, event, data}) => {
        last = id ?? last;
        onEvent(event, JSON.parse(data));
      });
    } catch (error) {
      if (signal.aborted) return;
      if (error.status === 404) return;
      onState('lost', error);
      if (error.status === 403) return;
    }
    await sleep(backoff, signal);
    backoff = Math.min(backoff * 2, 4000);
  }
}

/// Returns a random id. It avoids `randomUUID`, which browsers provide only in secure contexts.
export const newID = () => `page-${crypto.getRandomValues(new Uint32Array(2)).join('-')}`;

// MARK: Components

/// Shows a dialog until it is closed.
export function dialog(title, content) {
  return new Promise(resolve => {
    const element = h('dialog', {'aria-label': title, onclose: () => { element.remove(); resolve(); }},
      h('h2', {}, title), content(() => element.close()));
    document.body.append(element);
    element.showModal();
  });
}

/// Creates a button that runs an action. In a dialog, errors appear next to the button.
/// Elsewhere they appear in the header, because a redraw of the view would remove them.
export function action(label, run, properties = {}) {
  const inlineAlert = h('span', {class: 'failed', role: 'alert'}), headerAlert = document.getElementById('alert');
  const button = h('button', {type: 'button', ...properties, onclick: async event => {
    event.stopPropagation();
    // Ignore the second click of a double click, which may hit a button that has just moved under the pointer.
    // Use `ariaDisabled`, because a disabled button would lose the focus.
    if (event.detail > 1 || button.ariaDisabled) return;
    button.ariaDisabled = 'true';
    inlineAlert.textContent = headerAlert.textContent = '';
    try { await run(); } catch (error) {
      // An action is aborted when the user leaves its view.
      if (error.name !== 'AbortError') (button.closest('dialog') ? inlineAlert : headerAlert).textContent = ` ${error.message}`;
    }
    button.ariaDisabled = null;
  }}, label);
  return h('span', {}, button, inlineAlert);
}

/// The unsent text of form fields, which must survive a redraw of the view.
const drafts = new Map();

export function withDraft(field) {
  const {key} = field.dataset, property = field.type === 'checkbox' ? 'checked' : 'value';
  if (drafts.has(key)) field[property] = drafts.get(key);
  field.addEventListener('input', () => drafts.set(key, field[property]));
  return field;
}

export const state = name => h('span', {class: `state ${name}`}, name);

export const failure = error => h('p', {class: 'failed', role: 'alert'}, error.message);
export const empty = text => h('p', {class: 'muted empty'}, text);
export const tenantPrefix = id => /^~[a-z0-9-]+~/.exec(id)?.[0] ?? '';
export const workflowPath = id => `/v1/workflows/${encodeURIComponent(id)}`;
export const workflowLink = (id, ...label) => h('a', {href: `#/workflows/${encodeURIComponent(id)}`, 'data-key': id}, label);

/// Creates the top of a view: its title, a sentence that explains it, and its controls.
export const heading = (title, text, ...controls) =>
  h('div', {class: 'heading'}, h('div', {}, h('h1', {}, title), text && h('p', {class: 'muted'}, text)), controls);

/// Creates a list of labelled values. Pairs without a value are left out.
export const facts = pairs => h('dl', {class: 'facts'},
  Object.entries(pairs).filter(([, value]) => value).map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value))));

/// Returns a query string with the non-empty values. The gateway does not read `+` as a space.
export const queryString = values => Object.entries(values).filter(([, value]) => value)
  .map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join('&');

/// Shows the result of `draw` in an element, or its error.
export async function fill(element, signal, draw) {
  try { show(element, await draw()); } catch (error) { if (!signal?.aborted) show(element, failure(error)); }
}

/// Shows a dialog with fields. `submit` runs when the user confirms, and the dialog closes unless it throws.
export function formDialog(title, fields, label, submit, properties = {class: 'main'}) {
  return dialog(title, close => h('form', {class: 'stack', novalidate: true, onsubmit: event => event.preventDefault()}, fields,
    h('div', {class: 'row'}, action(label, async () => { await submit(); close(); }, {...properties, type: 'submit'}),
      h('button', {type: 'button', onclick: close}, 'Close'))));
}

/// Saves the response to a request as a file. The type keeps a browser from opening it with this page's origin.
export async function download(path, name) {
  const url = URL.createObjectURL(new Blob([await api(path, {isFile: true})], {type: 'application/octet-stream'}));
  h('a', {href: url, download: name}).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

export function table(caption, columns, rows) {
  const cell = column => ({class: column.class});
  return h('table', {'aria-label': caption},
    h('thead', {}, h('tr', {}, columns.map(column => h('th', {scope: 'col', ...cell(column)}, column.title)))),
    h('tbody', {}, rows.map(row => h('tr', {'data-row': row.key}, columns.map(column => h('td', cell(column), column.cell(row)))))));
}

// MARK: Formatting

export function ago(text) {
  if (!text) return '';
  const seconds = (Date.now() - Date.parse(text)) / 1000;
  return seconds < 0 ? `in ${span(-seconds)}` : seconds < 1 ? 'now' : `${span(seconds)} ago`;
}

export function span(seconds) {
  if (seconds < 1) return `${Math.max(Math.round(seconds * 1000), 0)} ms`;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  for (const [size, name] of [[86400, 'd'], [3600, 'h'], [60, 'min']]) if (seconds >= size) return `${Math.floor(seconds / size)} ${name}`;
  return `${Math.round(seconds)} s`;
}

export const count = (number, word) => `${number.toLocaleString('en')} ${word}${number === 1 ? '' : 's'}`;
export const pretty = value => typeof value === 'string' ? value : JSON.stringify(value, null, 2);
export const whole = number => Math.round(number).toLocaleString('en');
export const money = amount => typeof amount !== 'number' ? ''
  : amount.toLocaleString('en', {minimumFractionDigits: 2, maximumFractionDigits: Math.abs(amount) < 1 ? 6 : 2});
export const tokens = usage => usage ? usage.inputTokens + usage.outputTokens : 0;

/// Indents a text that is JSON. Any other text, and JSON that would change, such as a very large number, is kept.
export function prettyText(text) {
  try { return JSON.stringify(JSON.parse(text)) === text ? pretty(JSON.parse(text)) : text; } catch { return text; }
}

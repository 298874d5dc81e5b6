// Routing between views, the connection state, and keyboard shortcuts.
import {dialog, follow, h, show} from './base.js';
import {watchConnection} from './socket.js';
import * as cluster from './cluster.js';
import * as workflows from './workflows.js';
import * as work from './work.js';

const views = [
  {path: '', title: 'Cluster', open: cluster.open},
  {path: 'workflows', title: 'Workflows', open: workflows.open},
  {path: 'agents', title: 'Agents', open: work.agents},
  {path: 'inbox', title: 'Inbox', open: work.inbox},
  {path: 'dead-letters', title: 'Dead letters', open: work.deadLetters},
];
const main = document.getElementById('main');
const connection = document.getElementById('connection');
let life = new AbortController();

/// Decodes a URL component. It tolerates invalid escapes, because users also type URLs by hand.
function decoded(text) {
  try { return decodeURIComponent(text); } catch { return text; }
}

/// Parses a location such as `#/workflows/ID?status=running` into a view name, an id and a query.
function place() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split('?');
  const [name, ...rest] = path.split('/');
  return {name, id: rest.length ? decoded(rest.join('/')) : undefined, query: new URLSearchParams(query)};
}

/// Opens the view for the current URL. A hidden tab sends no requests.
function open() {
  life.abort();
  life = new AbortController();
  const here = place();
  const view = views.find(view => view.path === here.name) ?? views[0];
  document.title = `${here.id ?? view.title} · Orchestra`;
  show(document.getElementById('nav'), views.map(other => h('a', {
    href: `#/${other.path}`, 'aria-current': other === view ? 'page' : undefined, 'data-key': other.path || 'cluster',
  }, other.title, other.path === 'inbox' && h('span', {id: 'inbox-count'}))));
  if (document.hidden) return;
  const page = view.path === 'workflows' && here.id ? workflows.openOne : view.open;
  // A view that returns `onEvent` receives the cluster's Server-Sent Events. The other views use the WebSocket.
  const {onEvent} = page(main, {...here, signal: life.signal}) ?? {};
  if (onEvent) follow('/v1/events', onEvent, showConnectionState, life.signal);
  else watchConnection(showConnectionState, life.signal);
  work.countInbox(document.getElementById('inbox-count'), life.signal);
}

function showConnectionState(state, error) {
  connection.className = state;
  connection.textContent = state === 'live' ? '● live' : `✕ ${error.status || typeof error.code === 'string' ? error.message : 'The gateway is not responding. Reconnecting…'}`;
}

function help() {
  const keys = {'1 – 5': 'Switch views', '/': 'Focus the filter', 'j, k': 'Select the next row or the previous row', Enter: 'Open the selected row', Esc: 'Go back', '?': 'Show this list'};
  dialog('Keyboard shortcuts', () => [h('dl', {class: 'keys'}, Object.entries(keys).map(([key, text]) => [h('dt', {}, h('kbd', {}, key)), h('dd', {}, text)])),
    h('form', {method: 'dialog', class: 'row'}, h('button', {}, 'Close'),
      sessionStorage.getItem('key') && h('button', {type: 'button', onclick: forgetKey}, 'Forget API key'))]);
}

function forgetKey() {
  sessionStorage.removeItem('key');
  location.reload();
}

addEventListener('hashchange', () => {
  document.getElementById('alert').textContent = '';
  main.style.minHeight = '';
  open();
  if (!main.contains(document.activeElement)) main.focus({preventScroll: true});
  scrollTo(0, 0);
});
addEventListener('apikeychange', open);
document.querySelector('.skip').addEventListener('click', event => { event.preventDefault(); main.focus(); });
document.addEventListener('visibilitychange', () => {
  // Keep the page height while the view is rebuilt, so that the scroll position is preserved.
  main.style.minHeight = `${main.offsetHeight}px`;
  open();
});
addEventListener('keydown', event => {
  if (event.ctrlKey || event.metaKey || event.altKey || /^(INPUT|TEXTAREA|SELECT)$/.test(event.target.tagName)) return;
  if (document.querySelector('dialog[open]')) return;
  const rows = [...main.querySelectorAll('[data-row]')];
  const chosen = rows.findIndex(row => row.classList.contains('chosen'));
  const choose = row => {
    if (!row) return;
    rows[chosen]?.classList.remove('chosen');
    row.classList.add('chosen');
    row.scrollIntoView({block: 'nearest'});
  };
  if (views[event.key - 1]) location.hash = `#/${views[event.key - 1].path}`;
  else if (event.key === '/') { main.querySelector('[data-filter]')?.focus(); event.preventDefault(); }
  else if (event.key === '?') help();
  else if (event.key === 'j') choose(rows[chosen + 1] ?? rows[0]);
  else if (event.key === 'k') choose(rows[chosen - 1] ?? rows.at(-1));
  // Enter only opens a row. It never presses an action button, so that a stray key cannot change the cluster.
  else if (event.key === 'Enter' && chosen >= 0 && !event.target.closest('a, button'))
    (rows[chosen].matches('button') ? rows[chosen] : rows[chosen].querySelector('a'))?.click();
  else if (event.key === 'Escape' && place().id) history.back();
});
open();

// Routing between views, the connection state, and keyboard shortcuts.
import {dialog, failure, follow, h, show} from './base.js';
import {watchConnection} from './socket.js';
import {countInbox} from './inbox.js';

/// The views in the order of the navigation. `open` and `openOne` name a module and its function, for the list and for
/// one item. A module is downloaded when it is first needed.
const views = [
  {path: '', title: 'Overview', open: 'overview.open', icon: 'M2 14V8M6 14V3M10 14V6M14 14V10'},
  {path: 'conversations', title: 'Conversations', open: 'conversations.open', icon: 'M2 3h12v8H7l-3 3v-3H2z'},
  {path: 'workflows', title: 'Workflows', open: 'workflows.open', openOne: 'inspector.open', icon: 'M2 3.5h6M5 8h7M9 12.5h5'},
  {path: 'inbox', title: 'Inbox', open: 'inbox.open', icon: 'M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 2h3l1-2H14'},
  {group: 'Build', path: 'agents', title: 'Agents', open: 'agents.open', icon: 'M3 5h10v8H3zM8 5V2M6 8.5v1M10 8.5v1'},
  {path: 'evaluations', title: 'Evaluations', open: 'evaluations.open', openOne: 'evaluations.openOne', icon: 'M6 2h4M7 2v4l-4 8h10L9 6V2'},
  {path: 'memory', title: 'Memory', open: 'memory.open', icon: 'M4 2h8v12l-4-3-4 3z'},
  {path: 'knowledge', title: 'Knowledge', open: 'knowledge.open', icon: 'M8 4v10M8 4L2 2.5v10L8 14l6-1.5v-10z'},
  {group: 'Operate', path: 'cluster', title: 'Cluster', open: 'cluster.open', icon: 'M2 2.5h12v4H2zM2 9.5h12v4H2zM4.5 4.5h.1M4.5 11.5h.1'},
  {path: 'schedules', title: 'Schedules', open: 'schedules.open', icon: 'M2 3.5h12V14H2zM2 7h12M5 2v3M11 2v3'},
  {path: 'subscriptions', title: 'Subscriptions', open: 'session.open', icon: 'M2.5 12L4 10V6a4 4 0 0 1 8 0v4l1.5 2zM7 14.5h2'},
  {path: 'dead-letters', title: 'Dead letters', open: 'cluster.openDeadLetters', icon: 'M8 2l6.5 12h-13zM8 6.5v3M8 11.8v.1'},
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
async function open() {
  life.abort();
  const {signal} = life = new AbortController();
  const here = place();
  const view = views.find(view => view.path === here.name) ?? views[0];
  document.title = `${here.id ?? view.title} · Orchestra`;
  const nav = document.getElementById('nav');
  show(nav, views.map(other => [other.group && h('span', {class: 'group'}, other.group), h('a', {
    href: `#/${other.path}`, 'aria-current': other === view ? 'page' : undefined, 'data-key': other.path || 'overview',
  }, h('svg', {viewBox: '0 0 16 16', 'aria-hidden': 'true'}, h('path', {d: other.icon})), other.title, other.path === 'inbox' && h('span', {id: 'inbox-count'}))]));
  nav.scrollLeft = nav.querySelector('[aria-current]').offsetLeft - nav.clientWidth / 3;
  if (document.hidden) return;
  const [module, name] = (here.id && view.openOne || view.open).split('.');
  const page = await import(`./${module}.js`).then(exports => exports[name], () => () => {
    show(main, h('h1', {}, view.title), failure(new Error('This view could not be downloaded. Reload the page.')));
  });
  if (signal.aborted) return;
  // A view that returns `onEvent` receives the cluster's Server-Sent Events. The other views use the WebSocket.
  const {onEvent} = page(main, {...here, signal}) ?? {};
  if (onEvent) follow('/v1/events', onEvent, showConnectionState, signal);
  else watchConnection(showConnectionState, signal);
  countInbox(document.getElementById('inbox-count'), signal);
}

function showConnectionState(state, error) {
  connection.className = state;
  connection.textContent = state === 'live' ? '● live' : `✕ ${error.status || typeof error.code === 'string' ? error.message : 'The gateway is not responding. Reconnecting…'}`;
}

function help() {
  const keys = {'1 – 9': 'Switch views', '/': 'Focus the filter', 'j, k': 'Select the next row or the previous row', Enter: 'Open the selected row', Esc: 'Go back', '?': 'Show this list'};
  dialog('Keyboard shortcuts', () => [h('dl', {class: 'keys'}, Object.entries(keys).map(([key, text]) => [h('dt', {}, h('kbd', {}, key)), h('dd', {}, text)])),
    h('form', {method: 'dialog', class: 'row'}, h('button', {}, 'Close'),
      sessionStorage.getItem('key') && h('button', {type: 'button', onclick: forgetKey}, 'Forget API key'))]);
}

function forgetKey() {
  sessionStorage.removeItem('key');
  location.reload();
}

addEventListener('hashchange', async () => {
  document.getElementById('alert').textContent = '';
  main.style.minHeight = '';
  scrollTo(0, 0);
  await open();
  if (!main.contains(document.activeElement)) main.focus({preventScroll: true});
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

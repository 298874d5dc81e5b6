// The user's session: notifications, subscriptions and linked accounts.
import {action, ago, api, dialog, formDialog, h, heading, newID, poll, show, withDraft} from './base.js';
import {request, stream} from './socket.js';

const maximumNotifications = 50;

/// Shows the notifications in `element`. `onApproval` runs when a new one about an approval request arrives.
export function showNotifications(element, onApproval, signal) {
  showSession(element, session => notifications(session.inbox.lastSequence, onApproval, signal), signal);
}

/// The view of subscriptions and linked accounts.
export function open(main, {signal}) {
  const content = h('div');
  show(main, heading('Subscriptions', 'Choose the events that reach your inbox or your webhook.'), content);
  showSession(content, (_, reload) => settings(reload), signal);
}

/// Creates a part of the page when the session has loaded, and keeps it up to date.
function showSession(element, create, signal) {
  const problem = h('div'), content = h('div');
  show(element, problem, content);
  let part;
  const load = async () => {
    const session = await api('/v1/me', {signal});
    if (!part) {
      part = create(session, () => load().catch(() => {}));
      show(content, part.element);
    }
    show(problem);
    part.update(session);
  };
  // The gateway sends no event when an account is linked or another device reads the notifications.
  poll(problem, 5000, signal, load);
}

// MARK: Notifications

/// Creates the list of notifications. `known` is the sequence number of the last one that existed before.
function notifications(known, onApproval, signal) {
  const list = h('ul', {class: 'items', 'aria-label': 'Notifications'}), unread = h('span', {class: 'muted', role: 'status'});
  const empty = h('p', {class: 'muted'}, 'No notifications. ', h('a', {href: '#/subscriptions'}, 'Subscribe to a topic'), ' to receive them.');
  const problem = h('div');
  /// The rows by sequence number, oldest first.
  const rows = new Map();
  let latest = known;
  const element = h('section', {class: 'panel stack'}, h('div', {class: 'row'}, h('h2', {}, 'Notifications'), unread,
    action('Mark all as read', async () => {
      const through = latest;
      await request({type: 'markRead', through}, signal);
      showAsRead(sequence => sequence <= through);
    })), problem, list, empty);

  function summarize() {
    const number = list.querySelectorAll('.unread').length;
    unread.textContent = number ? `${number} unread` : '';
    empty.hidden = rows.size > 0;
  }
  function showAsRead(isRead) {
    for (const [sequence, row] of rows) {
      if (!isRead(sequence) || !row.classList.contains('unread')) continue;
      if (row.contains(document.activeElement)) row.focus({preventScroll: true});
      row.classList.remove('unread');
      row.lastChild.remove();
    }
    summarize();
  }
  function add({sequence, type, title, timestamp, data, isRead}) {
    const workflow = typeof data?.workflowId === 'string' && data.workflowId;
    const row = h('li', {class: !isRead && 'unread', tabindex: -1},
      h('div', {}, workflow ? h('a', {class: 'title', href: `#/workflows/${encodeURIComponent(workflow)}`}, title) : h('span', {class: 'title'}, title),
        h('div', {class: 'muted'}, `${type} · `, h('time', {datetime: timestamp}, ago(timestamp)))),
      !isRead && action('Mark as read', async () => {
        await request({type: 'markRead', sequences: [sequence]}, signal);
        showAsRead(other => other === sequence);
      }, {'aria-label': `Mark as read: ${title}`}));
    list.prepend(row);
    rows.set(sequence, row);
    if (rows.size > maximumNotifications) {
      const [[oldest, oldestRow]] = rows;
      oldestRow.remove();
      rows.delete(oldest);
    }
    latest = Math.max(latest, sequence);
    summarize();
    if (sequence > known && type.startsWith('approval.')) onApproval();
  }
  stream({type: 'followNotifications', after: Math.max(known - maximumNotifications, 0)}, {
    onEvent(name, data) { if (name === 'notification') add(data); },
  }, signal).catch(error => { if (!signal.aborted) show(problem, h('p', {class: 'failed', role: 'alert'}, error.message)); });

  return {element, update({inbox}) {
    if (!inbox.unread) showAsRead(sequence => sequence <= inbox.lastSequence);
    for (const time of list.querySelectorAll('time')) time.textContent = ago(time.dateTime);
  }};
}

// MARK: Settings

/// Shows a value that the gateway returns only once. A dialog stays open while the user pastes it in another tab.
function reveal(title, value, explanation) {
  dialog(title, () => h('form', {method: 'dialog', class: 'stack'}, h('p', {}, explanation), h('pre', {class: 'secret'}, value), h('button', {}, 'Close')));
}

function subscriptionForm(reload) {
  const topics = withDraft(h('input', {placeholder: 'approval.*, workflow.failed', autocapitalize: 'none', 'data-key': 'topics'}));
  const url = withDraft(h('input', {type: 'url', placeholder: 'https://example.com/hook', 'data-key': 'webhook'}));
  let sent, once;
  const subscribe = action('Subscribe', async () => {
    const body = {topics: topics.value.split(/[\s,]+/).filter(Boolean), url: url.value.trim() || undefined}, text = JSON.stringify(body);
    // A retry reuses the idempotency key, so that it does not add a second subscription.
    if (text !== sent) [sent, once] = [text, newID()];
    const {secret} = await api('/v1/me/subscriptions', {method: 'POST', body, once});
    sent = undefined;
    for (const field of [topics, url]) {
      field.value = '';
      field.dispatchEvent(new Event('input'));
    }
    if (secret) reveal('Webhook secret', secret, 'Use this secret to verify the signatures of deliveries. Copy it now, because it is shown only once.');
    await reload();
  }, {type: 'submit'});
  return h('form', {class: 'fields', novalidate: true, onsubmit: event => event.preventDefault()},
    h('label', {}, 'Topics', topics), h('label', {}, 'Webhook URL (optional)', url), subscribe);
}

function settings(reload) {
  const subscribed = h('div'), linked = h('div');
  const element = h('div', {}, h('section', {class: 'panel stack'}, h('h2', {}, 'Your subscriptions'), subscribed, subscriptionForm(reload)),
    h('section', {class: 'panel stack'}, h('h2', {}, 'Linked accounts'), linked, h('div', {}, action('Create link code', async () => {
      const {code, expiresAt} = await api('/v1/me/link-codes', {method: 'POST', body: {}});
      reveal('Link code', code, ['In Discord, run the command ', h('code', {}, '/link'),
        ` and enter this code. It works once and expires ${ago(expiresAt)}. Do not share it, because the linked account can act as you.`]);
    }))));
  const remove = (label, name, path) => action(label, () => formDialog(`${label} ${name}?`, h('p', {}, 'This cannot be undone.'), label, async () => {
    await api(`/v1/me/${path}`, {method: 'DELETE'});
    await reload();
  }, {class: 'danger'}), {class: 'danger', 'aria-label': `${label} ${name}`, 'data-key': path});
  const list = (label, rows, fallback) => rows.length ? h('ul', {class: 'items', 'aria-label': label}, rows) : h('p', {class: 'muted'}, fallback);
  let shown;
  return {element, update({subscriptions, identities}) {
    const now = JSON.stringify([subscriptions, identities]);
    if (now === shown) return;
    shown = now;
    show(subscribed, list('Subscriptions', subscriptions.map(({id, topics, url, disabledReason}) => h('li', {},
      h('div', {}, topics.join(', '), url && h('div', {class: 'muted'}, url), disabledReason && h('div', {class: 'failed'}, disabledReason)),
      remove('Delete', topics.join(', '), `subscriptions/${encodeURIComponent(id)}`))), 'No subscriptions.'));
    show(linked, list('Linked accounts', identities.map(identity => h('li', {},
      h('div', {}, identity), remove('Unlink', identity, `identities/${encodeURIComponent(identity)}`))), 'No linked accounts.'));
  }};
}

// The views for agents, pending approval requests and dead letters.
import {action, ago, api, count, h, poll, pretty, show, table, throttle, withDraft} from './base.js';
import {chat} from './chat.js';
import {showSession} from './session.js';

// MARK: Agents

export function agents(main, {signal}) {
  const content = h('div'), chatPanel = h('section', {class: 'panel stack'});
  show(main, h('h1', {}, 'Agents'), chatPanel, content);
  chat(chatPanel, signal).catch(error => { if (!signal.aborted) show(chatPanel, h('p', {class: 'failed', role: 'alert'}, error.message)); });
  const before = new Map();
  poll(content, 2000, signal, async () => {
    const {pools} = await api('/v1/agents', {signal});
    show(content, pools.map(pool => {
      const was = before.get(pool.name), now = performance.now();
      const rate = was ? Math.max(pool.doneTasks - was.done, 0) / (now - was.at) * 1000 : undefined;
      before.set(pool.name, {done: pool.doneTasks, at: now});
      return h('section', {class: 'panel stack'}, h('h2', {}, `Pool ${pool.name}`),
        table(`Pool ${pool.name}`, [
          {title: 'Agents', cell: row => row.agents.join(', ') || 'none'},
          {title: 'Workers', cell: row => row.workers.join(', ') || h('span', {class: 'failed'}, 'No workers')},
          {title: 'Open tasks', class: 'number', cell: row => row.openTasks.toLocaleString('en')},
          {title: 'Tasks per second', class: 'number', cell: () => rate === undefined ? '' : rate.toFixed(rate < 10 ? 1 : 0)},
        ], [pool]));
    }));
  });
}

// MARK: The inbox

/// Lists the decisions that were made before a workflow was reset or forked.
export function pastDecisions(decisions) {
  return decisions?.length > 0 && h('ul', {'aria-label': 'Earlier decisions'}, decisions.map(past =>
    h('li', {}, h('strong', {}, past.decision === 'approve' ? 'Approved earlier' : 'Rejected earlier'),
      past.timedOut ? ' at the timeout' : past.decidedBy && ` by ${past.decidedBy}`, `, ${ago(past.decidedAt)}: ${past.title} `,
      h('code', {}, past.edited ?? past.details), past.note && ` Note: ${past.note}`)));
}

/// Creates the form that approves or rejects an approval request. If it was already decided, the error names the
/// approver.
export function approvalForm(request, after) {
  const note = withDraft(h('input', {placeholder: 'Optional note', 'aria-label': 'Note', 'data-key': `note ${request.id}`}));
  const edited = h('textarea', {'aria-label': 'Details', 'data-key': `text ${request.id}`}, request.details), before = edited.value;
  withDraft(edited);
  const decide = decision => async () => {
    const body = {decision, ...note.value && {note: note.value}, ...edited.value !== before && {edited: edited.value}};
    await api(`/v1/approvals/${encodeURIComponent(request.id)}`, {method: 'POST', body});
    // Ignore errors, because the user may have left the view.
    await after().catch(() => {});
  };
  return h('div', {class: 'stack'},
    h('p', {}, h('strong', {}, request.title), ' ', h('span', {class: 'muted'}, `Approvers: ${request.approvers || 'anyone'} · requested ${ago(request.since)} · expires ${ago(request.deadline)}`)),
    pastDecisions(request.pastDecisions), request.details && edited, note,
    h('div', {class: 'row'}, action('Approve', decide('approve'), {class: 'approve', 'data-key': `approve ${request.id}`}),
      action('Reject', decide('reject'), {class: 'danger', 'data-key': `reject ${request.id}`})));
}

export function inbox(main, {signal}) {
  const notice = h('div'), cards = h('div'), session = h('div');
  show(main, h('h1', {}, 'Inbox'), cards, notice, session);
  const load = async () => {
    const requests = await api('/v1/approvals', {signal});
    showCount(document.getElementById('inbox-count'), requests);
    // Leave existing cards in place, because the user may be about to click one.
    const gone = new Map([...cards.children].map(card => [card.dataset.row, card]));
    for (const request of requests) {
      if (gone.delete(request.id)) continue;
      cards.append(h('article', {class: 'panel', 'data-row': request.id}, approvalForm(request, load),
        h('p', {}, h('a', {href: `#/workflows/${encodeURIComponent(request.workflowId)}`}, 'View workflow'))));
    }
    for (const card of gone.values()) card.remove();
    show(notice, requests.incomplete ? h('p', {class: 'muted'}, 'The list may be incomplete because a partition is moving.')
      : !requests.length && h('p', {class: 'muted'}, 'No pending approval requests.'));
  };
  // Also poll, because only users with a subscription receive notifications about approval requests.
  poll(notice, 2000, signal, load);
  showSession(session, throttle(load, 300, signal), signal);
}

/// Shows the number of pending approval requests in the navigation bar.
export function countInbox(element, signal) {
  // The badge has no room for errors, so they go to a detached element.
  poll(h('div'), 5000, signal, async () => showCount(element, await api('/v1/approvals?limit=100', {signal})));
}

function showCount(element, {length}) {
  element.className = length ? 'badge' : '';
  element.textContent = length ? (length < 100 ? length : '99+') : '';
}

// MARK: Dead letters

/// The dead letters that were replayed in this tab, as partition/offset.
const replayed = new Set();

export function deadLetters(main, {signal}) {
  const content = h('div');
  show(main, h('h1', {}, 'Dead letters'), h('p', {class: 'muted'}, 'Records that could not be processed are kept as dead letters. This list shows the most recent ones in each partition.'), content);
  const replay = row => {
    const place = `${row.partition}/${row.offset}`;
    return replayed.has(place) ? 'Replayed' : action('Replay', async () => {
      await api(`/v1/dead-letters/${place}/replay`, {method: 'POST'});
      replayed.add(place);
      await load().catch(() => {});
    }, {title: 'Writes the record to its topic so that it is processed again', 'aria-label': `Replay ${pretty(row.key ?? row.offset)}`, 'data-key': place});
  };
  const load = async () => {
    const letters = await api('/v1/dead-letters', {signal});
    const reasons = Map.groupBy(letters, letter => letter.code);
    show(content, letters.length ? [...reasons].map(([code, all]) => h('section', {class: 'panel stack'},
      h('h2', {}, `${code}: ${count(all.length, 'record')}`),
      table(code, [
        {title: 'When', class: 'nowrap', cell: row => ago(row.at)},
        {title: 'Topic', class: 'wide', cell: row => row.topic},
        {title: 'Key', cell: row => row.key ?? ''},
        {title: 'Reason', cell: row => row.reason},
        {title: 'Action', cell: replay},
      ], all.slice(0, 50).map(row => ({...row, key: row.key ?? ''}))))) : h('p', {class: 'muted'}, 'No dead letters.'));
  };
  poll(content, 5000, signal, load);
  return {onEvent() {}};
}

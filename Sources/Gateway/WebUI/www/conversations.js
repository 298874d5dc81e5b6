// The searchable list of conversations.
import {ago, api, empty, h, heading, money, poll, queryString, show, state, table, tokens, whole, workflowLink} from './base.js';

export function open(main, {query, signal}) {
  const wanted = Object.fromEntries(query), list = h('div', {class: 'panel'});
  const field = (name, label, more) => h('input', {type: 'search', name, 'aria-label': label, placeholder: label, value: wanted[name], 'data-key': name, ...more});
  const search = h('form', {class: 'row', role: 'search', onsubmit: event => {
    event.preventDefault();
    location.hash = `#/conversations?${queryString(Object.fromEntries(new FormData(search)))}`;
  }}, field('text', 'First message or ID', {'data-filter': true}), field('agent', 'Agent', {size: 10}), field('owner', 'User', {size: 10}), h('button', {'data-key': 'search'}, 'Search'));
  show(main, heading('Conversations', 'What users have asked your agents, newest first.', search), list);
  poll(list, wanted.text ? 30_000 : 5000, signal, async () => {
    const {conversations, next, incomplete} = await api(`/v1/conversations?${queryString(wanted)}`, {signal});
    show(list, incomplete && h('p', {class: 'muted'}, 'The list may be incomplete because a partition is moving.'),
      conversations.length ? table('Conversations', [
        {title: 'First message', cell: row => [workflowLink(row.id, row.firstMessage?.trim() || '(No text)'), !['running', 'completed'].includes(row.status) && [' ', state(row.status)]]},
        {title: 'User', cell: row => row.owner ?? h('span', {class: 'muted'}, 'anonymous'), class: 'wide nowrap'},
        {title: 'Agent', cell: row => row.agent ?? ''},
        {title: 'Turns', class: 'number wide', cell: row => whole(row.turns)},
        {title: 'Tokens', class: 'number wide', cell: row => whole(tokens(row.usage))},
        {title: 'Cost', class: 'number', cell: row => money(row.usage?.cost) || '–'},
        {title: 'Started', class: 'nowrap wide', cell: row => ago(row.startedAt)},
      ], conversations.map(row => ({...row, key: row.id})))
        : empty(next ? 'No match among these conversations.' : query.size ? 'No conversation matches.' : 'There are no conversations yet. Chat with an agent to begin one.'),
      next && h('p', {}, h('a', {href: `#/conversations?${queryString({...wanted, after: next})}`, 'data-key': 'older'}, 'Older conversations')));
  });
}

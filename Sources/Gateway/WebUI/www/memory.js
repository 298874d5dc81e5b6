// The view that lists, edits and deletes long-term memories.
import {action, ago, api, empty, fill, formDialog, h, heading, queryString, show, workflowLink} from './base.js';

export function open(main, {query, signal}) {
  const scope = query.get('scope') ?? 'me', list = h('div', {class: 'panel'});
  const owner = scope === 'me' || scope === 'tenant' ? scope : `agents/${encodeURIComponent(scope.replace(/^agent:/, ''))}`, path = `/v1/${owner}/memories`;
  const option = (value, label) => h('option', {value, selected: value === scope}, label);
  const chosen = h('select', {'aria-label': 'Whose memories', 'data-filter': true, 'data-key': 'scope', onchange: () => { location.hash = `#/memory?${queryString({scope: chosen.value})}`; }},
    option('me', 'Your memories'), option('tenant', 'Shared by the tenant'));
  api('/v1/tools', {signal}).then(({agents}) => chosen.append(...agents.filter(({tools}) => tools.some(({name}) => name === 'recall'))
    .map(({name}) => option(`agent:${name}`, `Agent ${name}`)))).catch(() => {});
  show(main, heading('Memory', 'The facts that agents remember beyond a conversation.', chosen, action('Add a memory', () => edit(), {class: 'main'})), list);

  const load = () => fill(list, signal, async () => {
    const {memories, next} = await api(`${path}?${queryString({after: query.get('after')})}`, {signal});
    return [memories.length ? h('ul', {class: 'items', 'aria-label': 'Memories'}, memories.map(row)) : empty('There are no memories.'),
      next && h('p', {}, h('a', {href: `#/memory?${queryString({scope, after: next})}`}, 'Older memories'))];
  });
  const row = memory => h('li', {},
    h('div', {}, memory.text, h('div', {class: 'muted'}, ago(memory.updatedAt), memory.isInProfile && ' · always in the prompt',
      memory.source && [' · ', workflowLink(memory.source.conversationId, `from ${memory.source.agent}`)])),
    action('Edit', () => edit(memory), {'aria-label': `Edit: ${memory.text}`, 'data-key': `edit ${memory.id}`}),
    action('Delete', () => formDialog('Delete this memory?', h('p', {}, memory.text), 'Delete', () => api(`${path}/${memory.id}`, {method: 'DELETE'}).then(load), {class: 'danger'}),
      {class: 'danger', 'aria-label': `Delete: ${memory.text}`}));
  function edit(memory) {
    const text = h('textarea', {maxlength: 2000}, memory?.text), profile = h('input', {type: 'checkbox', checked: memory?.isInProfile});
    return formDialog(memory ? 'Edit a memory' : 'Add a memory', [h('label', {}, 'Text', text), h('label', {}, profile, ' Always include it in the prompt')], 'Save',
      () => api(memory ? `${path}/${memory.id}` : path, {method: memory ? 'PATCH' : 'POST', body: {text: text.value, isInProfile: profile.checked}}).then(load));
  }
  load();
}

// The list of workflows, and the dialog that starts one.
import {action, ago, api, empty, fill, formDialog, h, heading, newID, queryString, show, span, state, table, throttle, workflowLink} from './base.js';
import {schemaForm} from './form.js';

const statuses = ['running', 'suspended', 'scheduled', 'completed', 'failed', 'cancelled'];

export function open(main, {query, signal}) {
  const wanted = Object.fromEntries(query), list = h('div', {class: 'panel', 'aria-live': 'off'});
  const names = h('select', {'aria-label': 'Workflow', 'data-filter': true, 'data-key': 'filter workflow', onchange: filter},
    h('option', {value: ''}, 'All workflows'), wanted.workflow && h('option', {value: wanted.workflow, selected: true}, wanted.workflow));
  const status = h('select', {'aria-label': 'State', 'data-key': 'filter state', onchange: filter},
    h('option', {value: ''}, 'Any state'), statuses.map(name => h('option', {value: name, selected: wanted.status === name}, name)));
  const attributes = h('input', {type: 'search', 'aria-label': 'Search attributes', placeholder: 'attribute:value', value: wanted.attributes, 'data-key': 'filter attributes', onchange: filter});
  function filter() {
    location.hash = `#/workflows?${queryString({workflow: names.value, status: status.value, attributes: attributes.value})}`;
  }
  show(main, heading('Workflows', 'All runs, newest first.', names, status, attributes, action('Start workflow', start, {class: 'main'})), list);
  definitions(signal).then(all => names.append(...all.filter(one => one.name !== wanted.workflow).map(one =>
    h('option', {value: one.name}, one.name)))).catch(() => {});

  const draw = async () => {
    const page = await api(`/v1/workflows?${queryString(wanted)}`, {signal});
    return [page.incomplete && h('p', {class: 'muted'}, 'The list may be incomplete because a partition is moving.'),
      page.workflows.length ? workflowTable(page.workflows) : empty('No workflows found. Start a workflow or change the filters.'),
      page.next && h('p', {}, h('a', {href: `#/workflows?${queryString({...wanted, after: page.next})}`, 'data-key': 'older'}, 'Older workflows'))];
  };
  fill(list, signal, draw);
  const reload = throttle(async () => show(list, await draw()), 1000, signal);
  // Also poll, because not every user has permission to receive placement events.
  const timer = setInterval(reload, 5000);
  signal.addEventListener('abort', () => clearInterval(timer));
  let commits;
  return {onEvent(name, data) {
    if (name !== 'placement') return;
    // Every workflow change causes a commit, so reload when the commit count changes.
    const now = data.partitions.reduce((sum, partition) => sum + (partition.commits ?? 0), 0);
    if (commits !== undefined && now !== commits) reload();
    commits = now;
  }};
}

export function workflowTable(workflows) {
  return table('Workflows', [
    {title: 'State', cell: row => state(row.status)},
    {title: 'Workflow', cell: row => [workflowLink(row.workflowId, row.workflow), row.searchAttributes?.agent && h('span', {class: 'muted'}, ` · ${row.searchAttributes.agent}`)]},
    {title: 'ID', class: 'wide id', cell: row => h('span', {title: row.workflowId}, row.workflowId)},
    {title: 'Accepted', class: 'nowrap', cell: row => h('time', {title: new Date(row.times.acceptedAt).toLocaleString()}, ago(row.times.acceptedAt))},
    {title: 'Duration', class: 'number wide', cell: row => row.times.finishedAt ? span((Date.parse(row.times.finishedAt) - Date.parse(row.times.startedAt)) / 1000) : ''},
    {title: 'Details', class: 'wide', cell: row => row.error ? h('span', {class: row.status === 'cancelled' ? 'muted' : 'failed'}, row.error.slice(0, 200)) : row.customStatus ?? ''},
  ], workflows.map(row => ({...row, key: row.workflowId})));
}

export const definitions = async signal => (await api('/v1/workflow-definitions', {signal})).workflows;

/// Creates the fields that choose one of the given workflows and its input. `read` returns both.
export function workflowChooser(all) {
  if (!all.length) throw new Error('This application has no workflows.');
  const fields = h('div', {class: 'stack'}), chosen = h('select', {onchange: draw}, all.map(one => h('option', {value: one.name}, one.name)));
  let form;
  function draw() {
    form = schemaForm(all.find(one => one.name === chosen.value).input);
    show(fields, form.elements.length ? form.elements : h('p', {class: 'muted'}, 'This workflow needs no input.'));
  }
  draw();
  return {elements: [h('label', {}, 'Workflow', chosen), fields], read: () => ({workflow: chosen.value, input: form.read()})};
}

/// Returns a function that starts a workflow and returns its id. A retry with the same body starts no second one.
export function starter() {
  let sent, once;
  return async body => {
    if (JSON.stringify(body) !== sent) [sent, once] = [JSON.stringify(body), newID()];
    return (await api('/v1/workflows', {method: 'POST', body, once})).workflowId;
  };
}

async function start() {
  const {elements, read} = workflowChooser(await definitions()), send = starter();
  await formDialog('Start a workflow', elements, 'Start', async () => {
    location.hash = `#/workflows/${encodeURIComponent(await send(read()))}`;
  });
}

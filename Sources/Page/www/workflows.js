// The workflow list, the dialog that starts a workflow, and the detail view with a workflow's steps.
import {action, ago, api, dialog, h, newID, pretty, show, sleep, span, state, table, throttle} from './base.js';
import {stream} from './socket.js';
import {pastDecisions, approvalForm} from './work.js';

/// Whether a worker performs the step.
const isTask = step => step.kind === 'agent' || step.kind === 'activity';

const statuses = ['running', 'suspended', 'scheduled', 'completed', 'failed', 'cancelled'];

// MARK: The list

export function open(main, {query, signal}) {
  const wanted = query.get('workflow');
  const list = h('div', {class: 'panel', 'aria-live': 'off'}), names = h('select', {'data-filter': true, 'data-key': 'filter workflow', onchange: filter}, h('option', {value: ''}, 'All workflows'),
    wanted && h('option', {value: wanted, selected: true}, wanted));
  const status = h('select', {'aria-label': 'State', 'data-key': 'filter state', onchange: filter}, h('option', {value: ''}, 'Any state'), statuses.map(name => h('option', {value: name, selected: query.get('status') === name}, name)));
  names.setAttribute('aria-label', 'Workflow');
  function filter() {
    const chosen = new URLSearchParams([['workflow', names.value], ['status', status.value]].filter(([, value]) => value));
    location.hash = `#/workflows${chosen.size ? `?${chosen}` : ''}`;
  }
  show(main, h('div', {class: 'row panel'}, h('h1', {}, 'Workflows'), names, status,
    action('Start workflow', start, {class: 'main'})), list);
  definitions(signal).then(all => names.append(...all.filter(one => one.name !== wanted).map(one =>
    h('option', {value: one.name}, one.name)))).catch(() => {});

  const load = async () => {
    const page = await api(`/v1/workflows?${String(query).replaceAll('+', '%20')}`, {signal});
    const older = new URLSearchParams(query);
    if (page.next) older.set('after', page.next);
    show(list, page.incomplete && h('p', {class: 'muted'}, 'The list may be incomplete because a partition is moving.'),
      page.workflows.length ? table('Workflows', [
        {title: 'Workflow', cell: row => h('a', {href: `#/workflows/${encodeURIComponent(row.workflowId)}`, 'data-key': row.workflowId}, row.workflow)},
        {title: 'State', cell: row => state(row.status)},
        {title: 'ID', class: 'wide', cell: row => row.workflowId},
        {title: 'Accepted', class: 'nowrap', cell: row => ago(row.times.acceptedAt)},
        {title: 'Duration', class: 'number wide', cell: row => row.times.finishedAt ? span((Date.parse(row.times.finishedAt) - Date.parse(row.times.startedAt)) / 1000) : ''},
        {title: 'Details', class: 'wide', cell: row => row.error ? h('span', {class: 'failed'}, row.error.slice(0, 200)) : row.customStatus ?? ''},
      ], page.workflows.map(row => ({...row, key: row.workflowId}))) : h('p', {class: 'muted'}, 'No workflows found. Start a workflow or change the filters.'),
      page.next && h('p', {}, h('a', {href: `#/workflows?${older}`, 'data-key': 'older'}, 'Older workflows')));
  };
  load().catch(error => { if (!signal.aborted) show(list, h('p', {class: 'failed', role: 'alert'}, error.message)); });
  const reload = throttle(load, 1000, signal);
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

const definitions = async signal => (await api('/v1/workflow-definitions', {signal})).workflows;

// MARK: Starting a workflow

async function start() {
  const all = await definitions();
  if (!all.length) throw new Error('This application has no workflows.');
  await dialog('Start a workflow', close => {
    const fields = h('div', {class: 'stack'});
    const chosen = h('select', {onchange: draw}, all.map(one => h('option', {value: one.name}, one.name)));
    let read, sent, once;
    function draw() { read = form(fields, all.find(one => one.name === chosen.value).input); }
    draw();
    return h('form', {class: 'stack', onsubmit: event => event.preventDefault()}, h('label', {}, 'Workflow', chosen), fields,
      h('div', {class: 'row'}, action('Start', async () => {
        const body = {workflow: chosen.value, input: read()}, text = JSON.stringify(body);
        if (text !== sent) [sent, once] = [text, newID()];
        const accepted = await api('/v1/workflows', {method: 'POST', body, once});
        close();
        location.hash = `#/workflows/${encodeURIComponent(accepted.workflowId)}`;
      }, {class: 'main'}), h('button', {type: 'button', onclick: close}, 'Close')));
  });
}

/// Renders a field for each property of a schema. Returns a function that reads the values.
function form(element, schema) {
  const required = new Set(schema.required);
  const fields = Object.entries(schema.properties ?? {}).map(([name, property]) => {
    const type = [property.type].flat()[0];
    const label = `${name}${required.has(name) ? '' : ' (optional)'}`;
    const input = property.enum ? h('select', {}, !required.has(name) && h('option', {value: ''}, ''), property.enum.map(value => h('option', {value}, value)))
      : type === 'boolean' ? h('input', {type: 'checkbox'})
      : type === 'integer' || type === 'number' ? h('input', {type: 'number', step: type === 'integer' ? 1 : 'any'})
      : h('textarea', {placeholder: type === 'string' ? '' : 'JSON'});
    return {name, input, element: h('label', {}, label, ' ', input), read() {
      if (type === 'boolean') return input.checked || required.has(name) ? input.checked : undefined;
      if (input.value === '' && (!required.has(name) || type !== 'string')) return undefined;
      if (property.enum) return property.enum.find(value => String(value) === input.value);
      if (type === 'string') return input.value;
      try { return JSON.parse(input.value); } catch { throw new Error(`${name} is not valid JSON.`); }
    }};
  });
  show(element, fields.length ? fields.map(field => field.element) : h('p', {class: 'muted'}, 'This workflow needs no input.'));
  return () => Object.fromEntries(fields.map(field => [field.name, field.read()]).filter(([, value]) => value !== undefined));
}

// MARK: The detail view

/// The ids of forks that the gateway has not confirmed. A retry reuses the id, so that it does not start a second fork.
const forks = new Map();

/// The expanded steps of each workflow that the user has viewed.
const openedSteps = new Map();

export function openOne(main, {id, signal}) {
  const path = `/v1/workflows/${encodeURIComponent(id)}`, opened = openedSteps.get(id) ?? new Set();
  openedSteps.set(id, opened);
  const content = h('div');
  show(main, content);
  let shown;
  const load = async () => {
    const workflow = await api(path, {signal});
    // Redraw only after a change, because a redraw resets the scroll position of long outputs.
    const now = JSON.stringify([workflow, ...opened]);
    if (now === shown) return;
    shown = now;
    show(content, draw(workflow, path, opened, load));
  };
  load().catch(error => { if (!signal.aborted) show(content, h('p', {class: 'failed', role: 'alert'}, error.message)); });
  const reload = throttle(load, 300, signal);
  // Also poll, because the reload after the last event may fail.
  const timer = setInterval(reload, 5000);
  signal.addEventListener('abort', () => clearInterval(timer));
  // Ignore errors, because `load` and the connection state already show them.
  followWorkflow(id, reload, signal).catch(() => {});
}

/// Reports a workflow's events. The stream ends when the workflow finishes, so it is reopened to detect a reset.
async function followWorkflow(workflowId, onEvent, signal) {
  const body = {type: 'followWorkflow', workflowId};
  while (!signal.aborted) {
    await stream(body, {onEvent}, signal);
    await sleep(2000, signal);
  }
}

function draw(workflow, path, opened, reload) {
  const isOver = ['completed', 'failed', 'cancelled'].includes(workflow.status);
  const post = (what, body) => api(`${path}/${what}`, {method: 'POST', body}).then(() => reload().catch(() => {}));
  const {acceptedAt, startedAt, finishedAt} = workflow.times ?? {};
  return [
    h('div', {class: 'panel stack'},
      h('div', {class: 'row'}, h('h1', {}, workflow.workflow ?? workflow.workflowId), state(workflow.status),
        workflow.status === 'suspended' && action('Resume', () => post('resume'), {'data-key': `${path} resume`}),
        !isOver && action('Cancel', () => post('cancel'), {class: 'danger', 'data-key': `${path} cancel`})),
      h('p', {class: 'muted'}, workflow.workflowId, acceptedAt && ` · accepted ${ago(acceptedAt)}`,
        workflow.status === 'scheduled' && ` · starts ${new Date(startedAt).toLocaleString()}`,
        finishedAt && ` · took ${span((Date.parse(finishedAt) - Date.parse(startedAt)) / 1000)}`, workflow.trace && ` · trace ${workflow.trace}`),
      workflow.customStatus && h('p', {}, workflow.customStatus),
      workflow.error && h('pre', {class: 'failed', tabindex: 0}, workflow.error),
      // A pending approval request lists the earlier decisions itself.
      !workflow.steps?.some(step => step.approvalRequest) && pastDecisions(workflow.pastDecisions),
      workflow.result && h('pre', {tabindex: 0, 'aria-label': 'Result'}, pretty(workflow.result.output))),
    workflow.steps?.length > 0 && h('div', {class: 'panel'},
      h('h2', {}, 'Steps'), workflow.earlierSteps && h('p', {class: 'muted'}, `${workflow.earlierSteps} earlier steps are not shown.`),
      h('div', {class: 'steps'}, drawSteps(workflow, path, opened, post, reload))),
  ];
}

/// Returns a function that maps an instant to a position on the timeline, from 0 to 1.
/// Periods in which no agent runs are compressed, so that an overnight wait for an approval does not hide seconds of
/// work.
function scale(steps) {
  const now = Date.now(), worked = steps.filter(step => isTask(step));
  const edges = [...new Set(steps.flatMap(step => [Date.parse(step.queuedAt), end(step, now)]))].sort((a, b) => a - b);
  const sizes = edges.slice(1).map((to, index) => {
    const middle = (edges[index] + to) / 2;
    return {length: to - edges[index], isWork: worked.some(step => Date.parse(step.queuedAt) <= middle && middle <= end(step, now))};
  });
  const work = sizes.reduce((sum, size) => sum + (size.isWork ? size.length : 0), 0);
  const widths = sizes.map(size => size.isWork || !work ? size.length : Math.min(size.length, work / 8));
  const total = widths.reduce((sum, width) => sum + width, 0) || 1;
  return instant => {
    let sum = 0;
    for (let index = 0; index < widths.length; index++) {
      if (instant >= edges[index + 1]) sum += widths[index];
      else return (sum + widths[index] * Math.max(instant - edges[index], 0) / (sizes[index].length || 1)) / total;
    }
    return 1;
  };
}

const end = (step, now) => step.finishedAt ? Date.parse(step.finishedAt) : step.status === 'waiting' ? now : Date.parse(step.queuedAt);

function drawSteps(workflow, path, opened, post, reload) {
  const at = scale(workflow.steps), now = Date.now();
  return workflow.steps.map(step => {
    const queued = Date.parse(step.queuedAt), last = end(step, now);
    const started = isTask(step) ? step.startedAt ? Date.parse(step.startedAt) : last : queued;
    const bar = (from, to, kind) => to >= from && h('span', {class: `bar ${kind}`, style: {left: `${at(from) * 100}%`, width: `${(at(to) - at(from)) * 100}%`}});
    const isOpen = opened.has(step.name);
    const toggle = () => { if (!opened.delete(step.name)) opened.add(step.name); reload(); };
    return [
      h('button', {class: 'step', type: 'button', 'aria-expanded': String(isOpen), 'data-key': step.name, 'data-row': step.name, onclick: toggle},
        h('span', {class: 'name'}, step.name, ' ', h('span', {class: 'muted'}, step.target && step.target !== step.name ? step.target : '')),
        h('span', {class: 'track', 'aria-hidden': 'true'}, started > queued && bar(queued, started, `queued ${step.status}`),
          bar(started, last, isTask(step) || step.status !== 'waiting' ? step.status : 'asleep')),
        h('span', {class: 'nowrap'}, state(step.status), ' ', h('span', {class: 'muted'}, span((last - queued) / 1000)))),
      (isOpen || step.approvalRequest) && h('div', {class: 'detail stack'},
        step.approvalRequest && approvalForm(step.approvalRequest, reload),
        isOpen && h('p', {class: 'muted'}, [step.kind, step.worker && `run by ${step.worker}`, step.attempts > 1 && `${step.attempts} attempts`].filter(Boolean).join(' · ')),
        isOpen && step.workflowId && h('p', {}, h('a', {href: `#/workflows/${encodeURIComponent(step.workflowId)}`}, 'View child workflow')),
        isOpen && step.error && h('pre', {class: 'failed', tabindex: 0}, step.error),
        isOpen && step.output !== undefined && h('pre', {tabindex: 0}, pretty(step.output)),
        isOpen && step.outputBytes && h('p', {class: 'muted'}, `${step.outputBytes.toLocaleString('en')} bytes`),
        isOpen && step.status !== 'waiting' && workflow.status !== 'cancelled' && h('div', {class: 'row'},
          action('Reset to this step', () => post('reset', {to: step.name}), {
            title: 'Runs this step and all later steps again', 'data-key': `${path} from ${step.name}`}),
          action('Fork from this step', async () => {
            const which = `${path} ${step.name}`;
            if (!forks.has(which)) forks.set(which, newID());
            const fork = await api(`${path}/fork`, {method: 'POST', body: {from: step.name, id: forks.get(which)}});
            forks.delete(which);
            location.hash = `#/workflows/${encodeURIComponent(fork.workflowId)}`;
          }, {
            title: 'Starts a new workflow that reuses the results of the earlier steps', 'data-key': `${path} fork ${step.name}`}))),
    ];
  });
}

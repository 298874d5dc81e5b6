// The run inspector: a workflow's steps as a tree and a timeline, across its child workflows and team members.
import {action, ago, api, count, download, facts, failure, fill, formDialog, h, money, newID, pretty, prettyText, queryString, show, sleep, span, state, tenantPrefix, throttle, tokens, whole, withDraft, workflowLink, workflowPath} from './base.js';
import {approvalForm, pastDecisions} from './inbox.js';
import {showMarkdown} from './markdown.js';
import {messageList} from './messages.js';
import {sampleGuide, sampleName} from './sample.js';
import {stream} from './socket.js';
import {end, scale, track} from './timeline.js';

/// The maximum number of child workflows in the tree. A step links to its child in any case.
const maximumChildren = 40;
/// The ids of forks that the gateway has not confirmed. A retry reuses the id, so that it does not start a second fork.
const forks = new Map();
/// The keys of the expanded steps, and of the steps whose children are hidden.
const opened = new Set(), collapsed = new Set();

const isOver = ({status}) => ['completed', 'failed', 'cancelled'].includes(status);
const isConversation = ({workflow}) => workflow === 'conversation' || workflow === 'consultation';
const toggle = (set, key) => set.delete(key) || set.add(key);

export function open(main, {id, signal}) {
  const content = h('div');
  show(main, content);
  /// `finished` has the children that no longer change, and `details` has the elements that needed a request.
  const view = {signal, finished: new Map(), details: new Map(), redraw: () => show(content, draw(root, view)), reload: () => load()};
  let root, shown, latest = 0;
  const load = async () => {
    const number = ++latest, tree = await loadTree(id, view, {left: maximumChildren});
    // Redraw only after a change, because a redraw resets the scroll position of long outputs.
    if (number !== latest || JSON.stringify(tree) === shown) return;
    [root, shown] = [tree, JSON.stringify(tree)];
    view.redraw();
  };
  load().catch(error => { if (!signal.aborted && !root) show(content, h('h1', {}, 'Workflow'), failure(error)); });
  const reload = throttle(load, 300, signal);
  // Also poll, because child workflows send no events here, and the reload after the last event may fail.
  (async () => {
    while (!signal.aborted) {
      await sleep(root?.steps.some(step => step.child && step.status === 'waiting') ? 1000 : 5000, signal);
      if (!signal.aborted) reload();
    }
  })();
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

// MARK: Loading

/// Loads a workflow. Each step gets its `child` workflow and its model `call`, if it has them.
async function loadTree(id, view, room, isChild) {
  if (view.finished.has(id)) return view.finished.get(id);
  const {signal} = view, workflow = await api(workflowPath(id), {signal});
  // Steps that only write to the transcript would double the length of the list.
  const steps = (workflow.steps ?? []).filter(step => step.kind !== 'entries');
  const {calls, members} = isConversation(workflow) ? await api(`${workflowPath(id)}/model-calls`, {signal}) : {calls: [], members: []};
  // A long-running conversation keeps only the steps of its current turn, but its transcript has the earlier work.
  const earlier = members.filter(member => !steps.some(step => step.workflowId === member.workflowId)).slice(-maximumChildren)
    .map(member => ({...member, kind: 'workflow', status: 'completed', isEarlier: true}));
  calls.forEach((call, index) => {
    const step = steps.find(step => step.task === 'modelRequest' && !step.call && step.startedAt <= call.startedAt && call.startedAt <= step.finishedAt && step.model);
    const {agent: target, startedAt, attempts, model} = call, finishedAt = new Date(Date.parse(startedAt) + call.milliseconds).toISOString();
    if (step) step.call = call;
    else earlier.push({name: `model call ${index + 1}`, kind: 'agent', status: 'completed', target, queuedAt: startedAt, startedAt, finishedAt, attempts, model, call, isEarlier: true});
  });
  await Promise.all([...steps, ...earlier].filter(step => step.workflowId && room.left-- > 0).map(async step => {
    // The child may not have started yet, or may have expired.
    step.child = await loadTree(step.workflowId, view, room, true).catch(() => undefined);
    if (step.isEarlier) Object.assign(step, {queuedAt: step.child?.times.acceptedAt, finishedAt: step.child?.times.finishedAt});
  }));
  const tree = {...workflow, calls, steps: [...earlier.filter(step => step.queuedAt), ...steps].sort((a, b) => Date.parse(a.queuedAt) - Date.parse(b.queuedAt))};
  if (isChild && isOver(tree)) view.finished.set(id, tree);
  else if (!isChild && calls.length + members.length) tree.conversation = await api(`/v1/conversations/${encodeURIComponent(id)}?reasoning=true`, {signal}).catch(() => undefined);
  return tree;
}

const descendants = workflow => [workflow, ...workflow.steps.flatMap(step => step.child ? descendants(step.child) : [])];

function usageOf(calls) {
  const costs = calls.map(call => call.usage?.cost).filter(cost => typeof cost === 'number');
  const total = calls.reduce((sum, call) => sum + tokens(call.usage), 0);
  return {tokens: total && whole(total), cost: costs.length && money(costs.reduce((sum, cost) => sum + cost))};
}

/// Returns an element whose content is loaded once, so that it survives a redraw.
function loadedOnce(view, key, create) {
  if (!view.details.has(key)) {
    view.details.set(key, h('div', {class: 'stack'}, h('p', {class: 'muted'}, 'Loading…')));
    fill(view.details.get(key), view.signal, () => create().catch(error => {
      if (error.status !== 403) throw error;
      return h('p', {class: 'muted'}, 'Inputs and model requests need the scope workflows:manage.');
    }));
  }
  return view.details.get(key);
}

// MARK: Drawing

function draw(root, view) {
  const all = descendants(root), id = root.workflowId, calls = all.flatMap(({calls}) => calls), usage = usageOf(calls);
  const post = what => api(`${workflowPath(id)}/${what}`, {method: 'POST'}).then(() => view.reload().catch(() => {}));
  const {acceptedAt, startedAt, finishedAt} = root.times ?? {}, {agent, ...attributes} = root.searchAttributes ?? {};
  const requests = all.flatMap(({steps}) => steps).map(step => step.approvalRequest).filter(Boolean);
  const output = root.result?.output, steps = all.flatMap(({steps}) => steps);
  const isChat = root.workflow === 'conversation' && root.steps.some(step => step.kind === 'signal' && step.target === 'message') && !isOver(root);
  const input = async () => {
    const text = pretty((await api(`${workflowPath(id)}/inputs`, {signal: view.signal})).input);
    return text !== '{}' && [h('h2', {}, 'Input'), h('pre', {tabindex: 0}, text)];
  };
  return [
    isConversation(root) ? h('a', {class: 'back', href: '#/conversations'}, '‹ All conversations') : h('a', {class: 'back', href: '#/workflows'}, '‹ All runs'),
    h('div', {class: 'panel stack'},
      h('div', {class: 'row title'}, h('h1', {}, root.workflow ?? id), state(root.status),
        isChat && agent && h('a', {href: `#/agents?${queryString({conversation: id, agent})}`}, 'Continue in the chat'),
        root.workflow === 'evaluation' && h('a', {href: `#/evaluations/${encodeURIComponent(id)}`}, 'View the report'),
        action('Export as a test fixture', () => download(`${workflowPath(id)}/fixture`, `${id}.json`), {'data-key': 'export'}),
        root.status === 'suspended' && action('Resume', () => post('resume'), {'data-key': 'resume'}),
        !isOver(root) && action('Cancel', () => confirmCancellation(id, () => post('cancel')), {class: 'danger', 'data-key': 'cancel'})),
      facts({
        ID: id, Agent: agent, User: root.owner, Accepted: ago(acceptedAt), Starts: root.status === 'scheduled' && new Date(startedAt).toLocaleString(),
        Duration: finishedAt && span((Date.parse(finishedAt) - Date.parse(startedAt)) / 1000), 'Model calls': calls.length, Tokens: usage.tokens, Cost: usage.cost,
        Retries: steps.reduce((sum, step) => sum + Math.max(step.attempts - 1 || 0, 0), 0), Trace: root.trace,
        Attributes: Object.entries(attributes).map(pair => pair.join(':')).join(', '),
      }),
      root.customStatus && h('p', {}, root.customStatus),
      root.error && h('pre', {class: 'failed', tabindex: 0}, root.error),
      // A pending approval request lists the earlier decisions itself.
      !requests.length && pastDecisions(root.pastDecisions),
      !isConversation(root) && root.workflow && loadedOnce(view, 'input', input),
      root.result && !root.conversation && h('section', {'aria-label': 'Result'}, h('h2', {}, 'Result'),
        typeof output === 'string' ? showMarkdown(h('div', {class: 'result', tabindex: 0}), output) : h('pre', {tabindex: 0}, pretty(output)))),
    root.workflow === sampleName && loadedOnce(view, `sample ${isOver(root)}`, () => sampleGuide(isOver(root), view.signal)),
    requests.map(request => h('div', {class: 'panel attention'}, approvalForm(request, view.reload))),
    root.conversation && h('section', {class: 'panel'}, h('h2', {}, 'Conversation'),
      loadedOnce(view, `messages ${root.conversation.messages.length}`, async () => h('div', {class: 'chat latest', tabindex: 0}, h('div', {class: 'stack'}, messageList(root.conversation.messages, id))))),
    steps.length > 0 && h('section', {class: 'panel'},
      h('h2', {}, 'Steps'), root.earlierSteps && h('p', {class: 'muted'}, `${root.earlierSteps} earlier steps are not shown.`),
      h('div', {class: 'steps'}, drawSteps(root, 0, scale(steps), view))),
  ];
}

function drawSteps(workflow, depth, at, view) {
  const now = Date.now();
  return workflow.steps.map(step => {
    const key = `${workflow.workflowId} ${step.name}`, isOpen = opened.has(key), showsChildren = step.child && !collapsed.has(key);
    const usage = usageOf(step.child ? descendants(step.child).flatMap(({calls}) => calls) : [step.call].filter(Boolean));
    const target = step.child?.searchAttributes?.agent ?? step.target;
    const click = set => () => { toggle(set, key); view.redraw(); };
    return [
      h('div', {class: 'branch', style: {'--depth': depth}},
        step.child?.steps.length > 0 && h('button', {class: 'twisty', type: 'button', 'aria-expanded': String(showsChildren), 'aria-label': `Child steps, row ${workflow.steps.indexOf(step) + 1}`, 'data-key': `children ${key}`, onclick: click(collapsed)}),
        h('button', {class: 'step', type: 'button', 'aria-expanded': String(isOpen), 'data-key': key, 'data-row': key, onclick: click(opened)},
          h('span', {class: 'name'}, step.name, ' ', h('span', {class: 'muted'}, target !== step.name && target)),
          track(step, at, now),
          h('span', {class: 'muted number wide'}, [step.attempts > 1 && count(step.attempts, 'attempt'), usage.tokens && `${usage.tokens} tokens`, usage.cost].filter(Boolean).join(' · ')),
          h('span', {class: 'muted number wide'}, span((end(step, now) - Date.parse(step.queuedAt)) / 1000)), state(step.status))),
      isOpen && drawDetail(workflow, step, key, view),
      showsChildren && drawSteps(step.child, depth + 1, at, view),
    ];
  });
}

function drawDetail(workflow, step, key, view) {
  const id = workflow.workflowId, {call} = step, usage = call?.usage;
  const block = (title, text, properties) => h('div', {}, h('h3', {}, title), h('pre', {tabindex: 0, ...properties}, text));
  const input = async () => {
    const text = new Map(Object.entries((await api(`${workflowPath(id)}/inputs`, {signal: view.signal})).steps)).get(step.name);
    return text && block('Input', prettyText(text));
  };
  return h('div', {class: 'detail stack'},
    facts({
      Kind: call ? 'model request' : step.kind, Model: step.model, Worker: step.worker, Attempts: step.attempts, Started: new Date(step.startedAt ?? step.queuedAt).toLocaleString(),
      'Input tokens': usage && whole(usage.inputTokens), 'Output tokens': usage && whole(usage.outputTokens), Cost: money(usage?.cost), Progress: step.progress,
      'Size of the result': step.outputBytes && count(step.outputBytes, 'byte'),
    }),
    step.workflowId && h('p', {}, workflowLink(step.workflowId, 'View child workflow')),
    call ? loadedOnce(view, `call ${id} ${call.index}`, () => drawExchange(id, call, view)) : !step.isEarlier && loadedOnce(view, `input ${key} ${step.queuedAt}`, input),
    step.error && block('Error', step.error, {class: 'failed'}),
    !call && step.output !== undefined && block('Result', prettyText(pretty(step.output))),
    // Only its parent can run a subagent call.
    !step.isEarlier && step.status !== 'waiting' && workflow.status !== 'cancelled' && workflow.workflow !== 'consultation' && h('div', {class: 'row'},
      action('Reset to this step', () => confirmReset(id, step.name, view), {title: 'Runs this step and all later steps again', 'data-key': `reset ${key}`}),
      action('Fork from this step', () => confirmFork(id, step.name), {title: 'Starts a new workflow that reuses the results of the earlier steps', 'data-key': `fork ${key}`}),
      action('Edit the input and fork', () => editAndFork(id, step.name), {'data-key': `edit ${key}`})));
}

/// Creates the request and the response of a model call.
async function drawExchange(id, call, view) {
  const exchange = await api(`${workflowPath(id)}/model-calls/${call.index}`, {signal: view.signal});
  return [
    h('div', {class: 'halves'},
      h('div', {class: 'stack'}, h('h3', {}, 'Request'), h('pre', {tabindex: 0, class: 'prose'}, exchange.instructions),
        exchange.tools.length > 0 && h('p', {class: 'muted'}, `Tools: ${exchange.tools.join(', ')}`),
        h('div', {class: 'chat stack', tabindex: 0}, messageList(exchange.messages, id))),
      h('div', {class: 'stack'}, h('h3', {}, 'Response'), messageList([exchange.response], id))),
    h('div', {}, action('Edit and replay this turn', () => editAndReplay(id, call, exchange), {class: 'main'})),
  ];
}

// MARK: Cancellations, resets and forks

function confirmCancellation(id, cancel) {
  return formDialog('Cancel this run?', h('p', {}, `The pending steps and approval requests of ${id} end. A cancelled run cannot be resumed or reset.`),
    'Cancel the run', cancel, {class: 'danger'});
}

/// Shows the earlier decisions of a run, and the side effects that could repeat from a step.
async function consequences(id, step, {fork = false} = {}) {
  const {decisions, effects, incomplete} = await api(`${workflowPath(id)}/steps/${encodeURIComponent(step)}/reset-preview?fork=${fork}`);
  const describe = effect => h('li', {}, h('strong', {}, effect.target), ` (${effect.kind}) `, effect.input && h('code', {}, effect.input.slice(0, 300)));
  return [
    decisions.length > 0 && [h('h3', {}, 'Earlier decisions'), pastDecisions(decisions)],
    effects.length > 0
      ? [h('h3', {}, 'Side effects that could repeat'), h('ul', {'aria-label': 'Side effects that could repeat'}, effects.map(describe))]
      : h('p', {class: 'muted'}, 'None of the steps that run again has had a side effect.'),
    incomplete && h('p', {class: 'failed'}, 'The run has more steps than this list shows.'),
  ];
}

async function confirmReset(id, step, view) {
  const text = h('p', {}, `In ${id}, the step “${step}” and all later steps run again, including their approval requests.`);
  await formDialog('Reset this run?', [text, await consequences(id, step)], 'Reset the run', async () => {
    await api(`${workflowPath(id)}/reset`, {method: 'POST', body: {to: step}});
    view.finished.clear();
    await view.reload().catch(() => {});
  }, {class: 'danger'});
}

async function confirmFork(id, step) {
  const text = h('p', {}, `A copy of ${id} runs from the step “${step}”. It requests every approval again, and it really calls its tools and activities.`);
  await formDialog('Fork this run?', [text, await consequences(id, step, {fork: true})], 'Start the fork', () => fork(id, step));
}

async function fork(id, from, input) {
  const which = JSON.stringify([id, from, input]);
  if (!forks.has(which)) forks.set(which, newID());
  // A fork stays in the tenant of its original.
  const {workflowId} = await api(`${workflowPath(id)}/fork`, {method: 'POST', body: {from, input, id: tenantPrefix(id) + forks.get(which)}});
  forks.delete(which);
  location.hash = `#/workflows/${encodeURIComponent(workflowId)}`;
}

async function editAndFork(id, from) {
  const {input} = await api(`${workflowPath(id)}/inputs`), text = h('textarea', {class: 'grows code'}, pretty(input));
  await formDialog('Edit the input and fork', [
    h('p', {class: 'muted'}, 'The fork is a real run, so its tools and activities have effects. An earlier step runs again if its input changes.'),
    h('label', {}, 'Input', text), await consequences(id, from, {fork: true}),
  ], 'Fork', () => fork(id, from, typeof input === 'string' ? text.value : JSON.parse(text.value)));
}

/// Replays one turn with another message or prompt, as an evaluation with a single case.
function editAndReplay(id, call, {turn, instructions, messages}) {
  const original = messages.findLast(({role}) => role === 'user')?.content ?? '', key = `${id} ${call.index}`;
  const prompt = h('textarea', {class: 'grows', 'data-key': `prompt ${key}`}, instructions), message = h('textarea', {class: 'grows', 'data-key': `message ${key}`}, original);
  const before = [prompt.value, message.value], model = h('input', {placeholder: 'The agent’s own model'});
  return formDialog('Edit and replay', [
    h('p', {class: 'muted'}, 'The model answers this turn again. Tool results come from the recording, so nothing has an effect.'),
    h('label', {}, 'Instructions', withDraft(prompt)), h('label', {}, 'Message', withDraft(message)), h('label', {}, 'Model (optional)', model),
  ], 'Replay', async () => {
    const body = {
      agent: call.agent, conversations: [`${id}#${turn}`], model: model.value || undefined,
      instructions: prompt.value === before[0] ? undefined : prompt.value, input: message.value === before[1] ? undefined : message.value,
    };
    location.hash = `#/evaluations/${encodeURIComponent((await api('/v1/evaluations', {method: 'POST', body})).workflowId)}`;
  });
}

// The inbox, and the form that decides an approval request.
import {action, ago, api, empty, facts, fill, h, heading, poll, pretty, show, throttle, withDraft, workflowLink} from './base.js';
import {rowsFor, schemaForm} from './form.js';
import {messageList} from './messages.js';
import {showNotifications} from './session.js';

const answerNames = {approve: 'Approved', reject: 'Rejected', happened: 'Marked as done', retry: 'Sent again', failed: 'Marked as failed'};

/// Lists the decisions that were made before a workflow was reset or forked.
export function pastDecisions(decisions) {
  return decisions?.length > 0 && h('ul', {'aria-label': 'Earlier decisions'}, decisions.map(past =>
    h('li', {}, h('strong', {}, `${answerNames[past.resolution ?? past.decision]} earlier`),
      past.timedOut ? ' at the timeout' : past.decidedBy && ` by ${past.decidedBy}`, `, ${ago(past.decidedAt)}: ${escapeInvisible(past.title)} `,
      h('code', {}, escapeInvisible(past.edited ?? past.details)), past.note && ` Note: ${past.note}`)));
}

let catalog;

/// Returns the definition of a tool, which is named `AGENT/TOOL`. The tools of MCP servers are not known.
async function findTool(name) {
  const {agents} = await (catalog ??= api('/v1/tools').catch(() => ({agents: []})));
  return agents.flatMap(agent => agent.tools.filter(tool => `${agent.name}/${tool.name}` === name))[0];
}

/// Returns a tool call's arguments, unless a form would show something other than the exact text.
function argumentsOf({tool, details}) {
  try {
    const values = JSON.parse(details);
    return tool && values.constructor === Object && JSON.stringify(values) === details ? values : undefined;
  } catch { return undefined; }
}

/// Creates the fields with which an approver edits a request. `edited` returns the new text if it has changed.
function editor(request) {
  const values = argumentsOf(request), key = `text ${request.id}`;
  if (!values) {
    const text = h('textarea', {class: 'grows', rows: rowsFor(request.details), 'aria-label': 'Details', 'data-key': key}, request.details), before = text.value;
    return {element: request.details && withDraft(text), edited: () => text.value === before ? undefined : text.value};
  }
  let form;
  const element = h('fieldset', {class: 'arguments'});
  const draw = tool => {
    form = schemaForm(tool?.parameters ?? {}, values, key);
    // An empty checkbox or the first choice would otherwise look like a value of the call.
    const unset = Object.keys(tool?.parameters?.properties ?? {}).filter(name => !Object.hasOwn(values, name));
    show(element, h('legend', {}, tool?.description || 'Arguments'), form.elements,
      unset.length > 0 && h('p', {}, h('strong', {}, `Not set in this call: ${unset.join(', ')}.`), ' The tool chooses their values.'));
  };
  draw();
  findTool(request.tool).then(tool => tool && draw(tool));
  return {element, edited: () => form.isChanged() ? JSON.stringify(form.read()) : undefined};
}

/// Creates the details and the buttons of a request for an approval.
function approvalControls(request, submit) {
  const {element, edited} = editor(request);
  const decide = decision => () => submit({decision, edited: decision === 'approve' || !request.tool ? edited() : undefined});
  return {details: element, buttons: [
    action('Approve', decide('approve'), {class: 'approve', 'data-key': `approve ${request.id}`}),
    action('Reject', decide('reject'), {class: 'danger', 'data-key': `reject ${request.id}`}),
  ]};
}

/// Creates the details and the buttons of a request about a call whose outcome is unknown.
function resolutionControls(request, submit) {
  const button = (label, resolution, attributes) =>
    action(label, () => submit({resolution}), {...attributes, 'data-key': `${resolution} ${request.id}`});
  return {
    details: [h('pre', {tabindex: 0, 'aria-label': 'Arguments'}, request.details), h('p', {class: 'failed'}, `Error: ${request.error}`)],
    buttons: [
      button('It happened', 'happened', {class: 'approve', title: 'The call took effect. It does not run again.'}),
      button('Run it again', 'retry', {title: 'The call had no effect. The tool runs again.'}),
      button('It failed', 'failed', {class: 'danger', title: 'The call had no effect. The model is told that it failed.'}),
    ],
  };
}

const invisibleCharacter = /(?![\t\n])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/u;

/// Writes the characters that a reader cannot see as JSON escapes, by the rules of Swift's `escapingInvisibleCharacters`.
function escapeInvisible(text) {
  let allowsJoiner = false;
  let allowsSelector = false;
  return [...text].map(character => {
    const isVisible = !invisibleCharacter.test(character);
    const isEmojiSelector = allowsSelector && character === '\ufe0f';
    const isKept = isVisible || isEmojiSelector || allowsJoiner && '\u200c\u200d'.includes(character);
    allowsJoiner = isVisible && character > '\x7f' || isEmojiSelector;
    allowsSelector = character > '\x7f' && /\p{Emoji}/u.test(character);
    if (isKept) return character;
    return character.split('').map(unit => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`).join('');
  }).join('');
}

/// Warns of invisible characters in a request, which could make 100 look like 001.
function invisibleTextWarning(request) {
  // A form shows decoded arguments, in which the escapes of the JSON text have become invisible.
  const values = argumentsOf(request);
  const details = values ? Object.entries(values).map(([name, value]) => `${name}: ${pretty(value)}`) : [request.details];
  const text = [request.title, ...details, request.error].filter(Boolean).join('\n').replaceAll('\r\n', '\n');
  const escaped = escapeInvisible(text);
  return escaped !== text && [
    h('p', {class: 'failed', role: 'alert'}, 'This request contains invisible characters that can hide or reorder its text. Its actual text is:'),
    h('pre', {tabindex: 0}, escaped),
  ];
}

/// Creates the form that answers a request. If it was already decided, the error names the approver.
export function approvalForm(request, after) {
  const note = withDraft(h('input', {placeholder: 'Optional note', 'aria-label': 'Note', 'data-key': `note ${request.id}`}));
  const submit = async answer => {
    await api(`/v1/approvals/${encodeURIComponent(request.id)}`, {method: 'POST', body: {...answer, note: note.value || undefined}});
    // Ignore errors, because the user may have left the view.
    await after().catch(() => {});
  };
  const {details, buttons} = (request.kind === 'unknownOutcome' ? resolutionControls : approvalControls)(request, submit);
  return h('div', {class: 'stack approval'}, h('p', {}, h('strong', {}, request.title)),
    facts({Requester: request.requester ?? 'anonymous', Contributors: request.contributors.join(', '), Approvers: request.approvers || 'anyone', Requested: ago(request.since), Expires: ago(request.deadline)}),
    pastDecisions(request.pastDecisions), invisibleTextWarning(request), details, h('div', {class: 'row'}, buttons, note));
}

/// Creates the section with the last messages before a tool call. It loads them when it is first opened.
function conversationOf({workflowId}, isOpen, signal) {
  const content = h('div', {class: 'stack'});
  const element = h('details', {open: isOpen}, h('summary', {}, 'Conversation'), h('div', {class: 'chat latest', tabindex: 0}, content));
  element.addEventListener('toggle', () => fill(content, signal, async () => {
    const {messages} = await api(`/v1/conversations/${encodeURIComponent(workflowId)}`, {signal}).catch(error => {
      // A tool that a client calls directly has no conversation.
      if (error.status !== 404) throw error;
      return {messages: []};
    });
    return messages.length ? messageList(messages.slice(-10), workflowId) : empty('The tool was called without a conversation.');
  }), {once: true});
  return element;
}

export function open(main, {signal}) {
  const notice = h('div'), cards = h('div'), session = h('div');
  show(main, heading('Inbox', 'The approval requests that you can decide, and your notifications.'), cards, notice, session);
  const load = async () => {
    const requests = await api('/v1/approvals', {signal});
    showCount(document.getElementById('inbox-count'), requests);
    // Leave existing cards in place, because the user may be about to click one.
    const gone = new Map([...cards.children].map(card => [card.dataset.row, card]));
    for (const request of requests) {
      if (gone.delete(request.id)) continue;
      cards.append(h('article', {class: `panel ${request.tool ? 'halves' : 'stack'}`, 'data-row': request.id}, approvalForm(request, load),
        h('div', {class: 'stack'}, request.tool && conversationOf(request, cards.children.length < 3, signal),
          h('p', {}, workflowLink(request.workflowId, 'View workflow')))));
    }
    for (const card of gone.values()) card.remove();
    show(notice, requests.incomplete ? h('p', {class: 'muted'}, 'The list may be incomplete because a partition is moving.')
      : !requests.length && h('div', {class: 'panel'}, empty('No pending approval requests.')));
  };
  // Also poll, because only users with a subscription receive notifications about approval requests.
  poll(notice, 2000, signal, load);
  showNotifications(session, throttle(load, 300, signal), signal);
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

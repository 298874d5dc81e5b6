// The chat panel, which streams an agent's text, tool calls and approval requests, and the messages of a team's members.
import {action, api, count, h, money, newID, poll, show, workflowLink} from './base.js';
import {request, stream} from './socket.js';
import {approvalForm} from './inbox.js';
import {attachments, reasoning, showText, showToolResult, sources, toolCall} from './messages.js';

/// This tab's current conversation: its id, its agent, whether it exists in the cluster (`isBegun`), the unsent text
/// (`draft`) and the unanswered message (`pending`).
let open = JSON.parse(sessionStorage.getItem('conversation') ?? 'null');

/// Makes a conversation the current one. Without an id, it is a new conversation.
function begin(agent, id) {
  open = {agent, id: id ?? newID(), isBegun: id !== undefined, draft: open?.draft};
  save();
}

function save() { sessionStorage.setItem('conversation', JSON.stringify(open)); }

/// Shows the chat. `query` can name a `conversation` and its `agent` to continue.
export async function chat(panel, query, signal) {
  const {data: agents} = await api('/v1/models', {signal});
  if (!agents.length) return show(panel, h('p', {class: 'muted'}, 'This application has no conversational agents. Define an agent with instructions to chat with it.'));
  if (query.has('conversation')) {
    if (query.get('conversation') !== open?.id) begin(query.get('agent'), query.get('conversation'));
    history.replaceState(null, '', '#/agents');
  }
  if (!open?.isBegun && !agents.some(agent => agent.id === open?.agent)) begin(agents[0].id);
  const transcript = h('div', {class: 'chat stack', role: 'log', 'aria-label': 'Conversation', tabindex: 0});
  const used = h('span', {class: 'muted'}), problem = h('p', {class: 'failed', role: 'alert'});
  const text = h('textarea', {'aria-label': 'Message', rows: 2, placeholder: 'Type a message and press Enter to send it.', onkeydown: event => {
    // Safari ends an IME composition before it reports the key that ended it. That key event has the code 229.
    if (event.key === 'Enter' && !event.shiftKey && !event.isComposing && event.keyCode !== 229) { event.preventDefault(); send(); }
  }, oninput: () => write(text.value)}, open.draft);
  const button = h('button', {class: 'main', type: 'button', onclick: send}, 'Send');
  const chosen = h('select', {'aria-label': 'Agent', onchange: () => switchTo(chosen.value)},
    agents.map(agent => h('option', {value: agent.id, selected: agent.id === open.agent}, agent.id)));
  const picker = h('select', {'aria-label': 'Continue a conversation', onchange: () => {
    const {agent, id} = conversations.find(({id}) => id === picker.value);
    switchTo(agent, id);
  }});
  /// The uploaded files that the next message will have.
  let files = [], uploads = 0;
  const chosenFiles = h('span', {class: 'row'}), chooser = h('input', {type: 'file', multiple: true, hidden: true, onchange: upload});
  show(panel, h('div', {class: 'row'}, h('h2', {}, 'Chat with'), chosen, picker,
    h('button', {type: 'button', onclick: () => switchTo(chosen.value || agents[0].id)}, 'New conversation')),
    transcript, problem, text, h('div', {class: 'row'}, button, action('Attach a file', () => chooser.click()), chooser, chosenFiles, used));

  let tokens, cost, messages, conversations = [], isFollowing = false;
  /// The forms of the approval requests, by id.
  const approvals = new Map();
  /// Aborts when the user switches to another conversation.
  let controller = new AbortController();
  const life = () => AbortSignal.any([signal, controller.signal]);
  function switchTo(agent, id) {
    controller.abort();
    controller = new AbortController();
    begin(agent, id);
    chosen.value = agent;
    load();
    // The arrow keys change the picker's value, so it must keep the focus.
    if (!id) text.focus();
  }
  async function listConversations() {
    const latest = (await api('/v1/me', {signal})).conversations;
    if (JSON.stringify(latest) === JSON.stringify(conversations)) return;
    conversations = latest;
    drawPicker();
  }
  function drawPicker() {
    picker.hidden = !conversations.length;
    show(picker, h('option', {value: '', disabled: true}, 'Continue a conversation…'), conversations.map(({id, agent, startedAt}) =>
      h('option', {value: id}, `${agent} · ${new Date(startedAt).toLocaleString([], {dateStyle: 'medium', timeStyle: 'medium'})}`)));
    picker.value = conversations.some(({id}) => id === open.id) ? open.id : '';
  }
  async function upload() {
    uploads++;
    drawFiles();
    try {
      for (const file of [...chooser.files]) {
        const {id} = await api(`/v1/blobs?name=${encodeURIComponent(file.name)}`, {method: 'POST', body: file, signal});
        files.push({id, name: file.name});
      }
    } catch (error) { problem.textContent = error.message; }
    chooser.value = '';
    uploads--;
    drawFiles();
  }
  function drawFiles() {
    show(chosenFiles, uploads > 0 && 'Uploading…', files.map(file => action(`${file.name} ✕`, () => {
      files = files.filter(other => other !== file);
      drawFiles();
    }, {class: 'chip', 'aria-label': `Remove ${file.name}`})));
  }
  function write(draft) {
    open.draft = draft;
    save();
  }
  function settle() {
    delete open.pending;
    save();
    button.disabled = false;
  }
  function use({inputTokens = 0, outputTokens = 0, cost: added = null}) {
    tokens = {inputTokens: tokens.inputTokens + inputTokens, outputTokens: tokens.outputTokens + outputTokens};
    if (added !== null) cost = (cost ?? 0) + added;
    const price = cost === null ? '' : `, ${money(cost)} spent`;
    show(used, tokens.inputTokens > 0 && [`${count(tokens.inputTokens, 'input token')}, ${count(tokens.outputTokens, 'output token')}${price} · `, workflowLink(open.id, 'Inspect')]);
  }
  /// Removes the forms of approval requests that were decided elsewhere or have expired.
  async function pruneApprovals() {
    const shown = [...approvals.values()].filter(({form}) => form.isConnected);
    // A request belongs to the workflow that has made it, which can be a descendant of the conversation.
    const isGone = await Promise.all(shown.map(({request}) =>
      api(`/v1/workflows/${encodeURIComponent(request.workflowId)}`, {signal: life()}).then(
        workflow => !workflow.steps?.some(step => step.approvalRequest?.id === request.id), error => error.status === 404)));
    for (const [index, {form}] of shown.entries()) if (isGone[index]) form.remove();
  }
  const handlers = {
    message(message) {
      use(message.usage ?? {});
      if (message.role === 'tool' || message.replyTo) pruneApprovals();
    },
    member({event, data}) { if (event === 'message' && data.role === 'tool') pruneApprovals(); },
    delayed({reason}) { problem.textContent = reason; },
    approval(request) {
      if (approvals.has(request.id)) return;
      const form = transcript.appendChild(h('div', {class: 'panel'}, approvalForm(request, async () => form.remove())));
      approvals.set(request.id, {request, form});
    },
    failure({message, nextStep}) {
      transcript.append(h('p', {class: 'failed'}, [message, nextStep].filter(Boolean).join(' — ')));
      pruneApprovals();
    },
  };

  /// Shows the conversation from its first message, and then everything that happens in it, on any device.
  async function follow() {
    const here = life();
    let isDelayed = false;
    isFollowing = true;
    clear();
    // Naming the agent starts the conversation if it does not exist.
    const body = {type: 'followConversation', conversationId: open.id, agent: open.isBegun ? undefined : open.agent, reasoning: true};
    const reason = await stream(body, {
      onOpen({conversationId}) {
        // A resumed stream repeats the text of the unfinished response.
        messages.discardStreamed();
        Object.assign(open, {id: conversationId, isBegun: true});
        save();
        if (body.agent) listConversations().catch(() => {});
        delete body.agent;
      },
      onEvent(name, data) {
        // A new event means that the agent is no longer delayed.
        if (isDelayed) problem.textContent = '';
        isDelayed = name === 'delayed';
        messages.apply(name, data);
        handlers[name]?.(data);
        transcript.scrollTop = transcript.scrollHeight;
        if (data.replyTo && data.replyTo === open.pending?.message) settle();
      },
    }, here).then(() => 'This conversation has ended. Start a new conversation to continue.', error => {
      if (error.code === 'notFound' && !here.aborted) open.isBegun = false;
      return error.message;
    });
    if (here.aborted) return;
    isFollowing = button.disabled = false;
    problem.textContent = reason;
  }
  function clear() {
    [tokens, cost, messages] = [{inputTokens: 0, outputTokens: 0}, null, new Transcript(transcript)];
    approvals.clear();
    show(transcript);
    use({});
  }
  function send() {
    if (!text.value.trim() && !files.length || button.disabled || uploads) return;
    // After an error, sending the same text reuses the message id, so that tools do not run twice.
    if (open.pending?.text !== text.value || files.length) open.pending = {text: text.value, message: newID(), attachments: files.splice(0).map(({id}) => id)};
    drawFiles();
    open.pending.hasFailed = false;
    text.value = '';
    write('');
    submit();
  }
  /// Sends the pending message. The transcript shows it when the agent starts to answer it.
  async function submit() {
    const here = life(), {pending} = open;
    button.disabled = true;
    problem.textContent = '';
    if (!isFollowing) follow();
    try {
      await request({type: 'send', conversationId: open.id, agent: open.agent, text: pending.text, attachments: pending.attachments, message: pending.message}, here);
    } catch (error) {
      if (here.aborted || pending !== open.pending) return;
      pending.hasFailed = true;
      problem.textContent = error.message;
      write(text.value ||= pending.text);
      button.disabled = false;
    }
  }
  /// Shows the current conversation, and sends an unanswered message again under the same id.
  function load() {
    isFollowing = button.disabled = false;
    problem.textContent = '';
    clear();
    drawPicker();
    if (open.pending && !open.pending.hasFailed) submit();
    else if (open.isBegun) follow();
  }

  load();
  // The chat works without the list, so its errors are not shown.
  poll(h('div'), 5000, signal, listConversations);
}

// MARK: Messages

/// The output of one agent: either the conversation's own agent, or a team member that works on one request.
class Speaker {
  #container;
  /// The element of the text that is being streamed.
  #streamed;
  /// The element of the reasoning that is being streamed.
  #reasoning;
  /// The elements of tool calls that have been announced but not yet persisted.
  #announced = [];
  /// The elements of tool results, by call id. Different speakers can use the same id.
  #results = new Map();

  constructor(container) { this.#container = container; }

  /// Applies a `text`, `reasoning`, `calling`, `restarted` or `message` event, and ignores other events.
  apply(event, data) {
    if (event === 'text') (this.#streamed ??= this.#add(h('div', {class: 'message assistant'}))).append(data.text);
    if (event === 'reasoning') (this.#reasoning ??= this.#add(reasoning(''))).lastChild.append(data.text);
    if (event === 'calling') this.#announced = this.#showToolCalls(data);
    if (event === 'restarted') this.discardStreamed();
    if (event === 'message') this.showMessage(data);
  }

  discardStreamed() {
    for (const element of [this.#reasoning, this.#streamed, ...this.#announced]) element?.remove();
    [this.#reasoning, this.#streamed, this.#announced] = [undefined, undefined, []];
  }

  /// Shows a persisted message, which replaces the text that was streamed for it.
  showMessage(message) {
    if (message.role === 'tool') {
      const result = this.#results.get(message.toolCallId);
      if (result) showToolResult(result, message.content, message.outcome);
      return;
    }
    if (message.reasoning) {
      (this.#reasoning ??= this.#add(reasoning(''))).lastChild.textContent = message.reasoning;
      this.#streamed?.before(this.#reasoning);
    } else this.#reasoning?.remove();
    if (message.content) {
      const element = showText(this.#streamed ?? this.#add(h('div')), message);
      if (message.citations) element.after(sources(message.citations));
    } else this.#streamed?.remove();
    if (message.attachments) this.#add(attachments(message, open.id));
    // The persisted tool calls replace the announced ones, which a follower may have missed.
    const calls = this.#showToolCalls(message);
    this.#announced.forEach((announced, index) => {
      if (!calls[index]) return announced.remove();
      calls[index].open = announced.open;
      announced.replaceWith(calls[index]);
    });
    [this.#reasoning, this.#streamed, this.#announced] = [undefined, undefined, []];
  }

  #showToolCalls({toolCalls = []}) {
    return toolCalls.map(call => {
      const result = h('pre', {tabindex: 0}, '…');
      this.#results.set(call.id, result);
      return this.#add(toolCall(call, result));
    });
  }

  #add(element) { return this.#container.appendChild(element); }
}

/// Shows the events of one conversation in an element.
class Transcript {
  #element;
  #agent;
  /// The team members whose message has not arrived yet, by workflow id.
  #working = new Map();
  /// The members' persisted messages since the last answer, each with its element.
  #spoken = [];
  /// The elements of the members of nested teams since the last answer. This conversation does not persist their
  /// messages.
  #nested = [];

  constructor(element) { [this.#element, this.#agent] = [element, new Speaker(element)]; }

  /// Applies an event of the conversation's stream, and ignores events that do not change the messages.
  apply(event, data) {
    if (event === 'member') this.#applyMemberEvent(data);
    else if (event === 'message' && data.workflowId) this.#spoken.push({...data, element: this.#finish(data.workflowId, data)});
    else if (event === 'message' && data.replyTo) this.#showAnswer(data);
    else if (event === 'failure') this.#endTurn();
    else this.#agent.apply(event, data);
  }

  /// Removes everything that a resumed stream may send again.
  discardStreamed() {
    this.#agent.discardStreamed();
    for (const {element} of this.#working.values()) element.remove();
    for (const element of this.#nested.splice(0)) element.remove();
    this.#working.clear();
  }

  #applyMemberEvent({name, workflowId, event, data}) {
    const isNestedAnswer = event === 'message' && data.role === 'assistant' && !data.toolCalls;
    if (isNestedAnswer) this.#nested.push(this.#finish(workflowId, {...data, name}));
    else this.#member(workflowId, name).speaker.apply(event, data);
  }

  #member(workflowId, name) {
    if (!this.#working.has(workflowId)) {
      const element = h('div', {class: 'member working', role: 'group', 'aria-label': name}, h('p', {class: 'speaker'}, name));
      this.#element.append(element);
      this.#working.set(workflowId, {element, speaker: new Speaker(element)});
    }
    return this.#working.get(workflowId);
  }

  /// Shows a member's final message, and returns the member's element.
  #finish(workflowId, message) {
    const {element, speaker} = this.#member(workflowId, message.name);
    speaker.showMessage(message);
    // Members start in any order. Moving this one above those that still work gives the order that a reload shows.
    const [first] = this.#working.values();
    if (first.element !== element) first.element.before(element);
    element.classList.remove('working');
    this.#working.delete(workflowId);
    return element;
  }

  /// Shows an answer, unless it only repeats what the members have said.
  #showAnswer(answer) {
    const last = this.#spoken.at(-1);
    // A concurrent team without a summarizer answers with this list.
    const listed = last && this.#spoken.map(({name, content}) => `${name}: ${content}`).join('\n\n');
    if (answer.content !== last?.content) {
      if (answer.content !== listed) this.#agent.showMessage(answer);
    } else if (answer.citations) {
      // The answer can also cite passages that other members have found.
      last.element.querySelector(':scope > .sources:last-child')?.remove();
      last.element.append(sources(answer.citations));
    }
    this.#endTurn();
  }

  #endTurn() {
    [this.#spoken, this.#nested] = [[], []];
    this.discardStreamed();
  }
}

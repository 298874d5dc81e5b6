// The elements of a conversation's messages, for the chat, the run inspector and approval requests.
import {action, api, download, h, prettyText, state, tenantPrefix} from './base.js';
import {showMarkdown} from './markdown.js';

const previewTypes = /^image\/(png|jpeg|gif|webp)$/;

/// Fills a message's element. Only an agent's text is formatted. A user's text appears as it was typed.
export function showText(element, {role, content}) {
  element.className = `message ${role}`;
  if (role === 'assistant') return showMarkdown(element, content);
  element.textContent = content;
  return element;
}

export const reasoning = text => h('details', {class: 'reasoning'}, h('summary', {}, 'Reasoning'), h('p', {}, text));

/// Creates the element of a tool call. `result` is the element that shows its result.
export function toolCall(call, result) {
  return h('details', {class: 'call'},
    h('summary', {}, h('span', {class: 'outcome'}, outcomeLabel(call.outcome)), h('strong', {}, call.name), ' ', call.arguments), result);
}

/// Only an outcome other than success needs the reader's attention.
const outcomeLabel = outcome => outcome && outcome !== 'succeeded' ? [state(outcome), ' '] : [];

/// Shows the result and the outcome of a call in the element that was passed to `toolCall`.
export function showToolResult(element, text, outcome) {
  element.replaceChildren(text);
  element.parentElement.querySelector('.outcome').replaceChildren(...outcomeLabel(outcome));
}

/// Creates the list of an answer's citations. Sources come from documents and tools, so they are not links.
export function sources(citations) {
  return h('ul', {class: 'sources', 'aria-label': 'Sources'},
    citations.map(({marker, title}) => h('li', {}, h('code', {}, marker), title && ` ${title}`)));
}

/// Creates the list of a message's files. Only an image that the cluster stores is shown, never one from a URL.
/// `conversation` is the id of the conversation, whose tenant has the files.
export function attachments({role, attachments: files}, conversation) {
  const tenant = tenantPrefix(conversation);
  return h('ul', {class: `files ${role}`, 'aria-label': 'Attachments'}, files.map(file => {
    const name = file.name || file.mediaType || 'File', path = `/v1/blobs/${encodeURIComponent(tenant + file.id)}`;
    if (!file.id) return h('li', {}, `Attachment: ${file.url ?? name}`);
    const item = h('li', {}, action(name, () => download(path, name), {title: 'Download this file'}));
    if (previewTypes.test(file.mediaType)) {
      api(path, {isFile: true}).then(blob => {
        const reader = new FileReader();
        reader.onload = () => item.prepend(h('img', {src: reader.result, alt: `Preview of ${name}`}));
        if (blob.size < 10 << 20) reader.readAsDataURL(blob);
      }).catch(() => {});
    }
    return item;
  }));
}

/// Creates the elements of complete messages. A tool's result appears inside its call.
export function messageList(messages, conversation) {
  const results = new Map();
  return messages.map(message => {
    if (message.role === 'tool') {
      const result = results.get(message.toolCallId);
      return result && showToolResult(result, prettyText(message.content), message.outcome);
    }
    return [
      message.name && h('p', {class: 'speaker'}, message.name), message.reasoning && reasoning(message.reasoning),
      message.content && showText(h('div'), message), message.attachments && attachments(message, conversation),
      message.citations && sources(message.citations),
      message.toolCalls?.map(call => {
        results.set(call.id, h('pre', {tabindex: 0}, prettyText(call.arguments)));
        return toolCall(call, results.get(call.id));
      }),
    ];
  }).flat(Infinity).filter(Boolean);
}

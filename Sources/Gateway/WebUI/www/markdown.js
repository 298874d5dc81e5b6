// Shows Markdown. The gateway parses it into a tree, so no text is ever interpreted as HTML here.
import {api, h, show} from './base.js';

const tags = new Set(['p', 'blockquote', 'ul', 'ol', 'li', 'hr', 'br', 'em', 'strong', 'del', 'code', 'pre', 'table', 'tr', 'th', 'td', 'span']);
/// The limits of the gateway: texts in one request, and bytes of one text.
const batchSize = 8, maximumBytes = 32 << 10;
/// The trees of recent texts, so that a redraw does not show plain text for a moment.
const parsed = new Map();
const waiting = [];

/// Replaces an element's content with formatted text. It shows plain text until the tree arrives, or if that fails.
export function showMarkdown(element, text) {
  if (parsed.has(text)) return render(element, parsed.get(text));
  // Change the text only if it differs, because screen readers would read it again.
  if (element.textContent !== text) element.textContent = text;
  const mayHaveMarkup = /[*_`~#>|[<&\\]|^\s*([-+=]|\d+[.)])/m.test(text);
  if (mayHaveMarkup && new Blob([text]).size <= maximumBytes && waiting.push({element, text}) === 1) queueMicrotask(parseWaiting);
  return element;
}

async function parseWaiting() {
  while (waiting.length) {
    const batch = waiting.slice(0, batchSize);
    const answer = await api('/v1/markdown', {method: 'POST', body: {texts: batch.map(({text}) => text.toWellFormed())}}).catch(() => {});
    waiting.splice(0, batch.length);
    answer?.documents.forEach((nodes, index) => {
      if (parsed.size >= 500) parsed.delete(parsed.keys().next().value);
      parsed.set(batch[index].text, nodes);
      render(batch[index].element, nodes);
    });
  }
}

function render(element, nodes) {
  element.classList.add('markdown');
  show(element, nodes.map(create));
  return element;
}

function create(node) {
  if (typeof node === 'string') return node;
  const children = node.children.map(create);
  if (node.tag === 'a' && /^(https?:\/\/|mailto:)/i.test(node.href)) {
    return h('a', {href: node.href, title: node.href, target: '_blank', rel: 'noopener noreferrer nofollow'}, children);
  }
  // A message's headings must not become part of the page's outline.
  if (/^h[1-6]$/.test(node.tag)) return h('p', {class: `title-${node.tag}`}, children);
  const isScrollable = node.tag === 'pre' || node.tag === 'table';
  return h(tags.has(node.tag) ? node.tag : 'span', {start: node.start, tabindex: isScrollable && 0}, children);
}

// The view that lists knowledge collections, searches them as an agent would, and adds documents.
import {action, ago, api, empty, fill, formDialog, h, heading, poll, show, table, whole, workflowPath} from './base.js';

const pathOf = name => `/v1/knowledge/${encodeURIComponent(name)}`;

export function open(main, {signal}) {
  const list = h('div', {class: 'panel'}), passages = h('div', {class: 'stack', 'aria-live': 'polite'});
  const collection = h('select'), words = h('input', {type: 'search', 'data-filter': true}), mode = h('select', {}, ['vector', 'keyword', 'hybrid'].map(name => h('option', {}, name)));
  const search = h('section', {class: 'panel stack', hidden: true}, h('h2', {}, 'Try a search'), h('form', {class: 'fields', onsubmit: event => {
    event.preventDefault();
    fill(passages, signal, async () => {
      const found = (await api(`${pathOf(collection.value)}/search`, {method: 'POST', body: {query: words.value, mode: mode.value}, signal})).passages;
      return found.length ? found.map(passage) : empty('No passage matches.');
    });
  }}, h('label', {}, 'Collection', collection), h('label', {}, 'Question', words), h('label', {}, 'Mode', mode), h('button', {class: 'main'}, 'Search')), passages);
  show(main, heading('Knowledge', 'The documents that agents search and cite.', action('Add documents', add, {class: 'main'})), list, search);

  async function load() {
    const {collections} = await api('/v1/knowledge', {signal}), names = collections.map(({name}) => name);
    show(list, names.length ? table('Collections', [
      {title: 'Collection', cell: row => row.name}, {title: 'Documents', class: 'number', cell: row => whole(row.documents)},
      {title: 'Chunks', class: 'number', cell: row => whole(row.chunks)}, {title: 'Embedding model', class: 'wide', cell: row => row.model ?? 'None (keyword search)'},
      {title: 'Store', class: 'wide', cell: row => row.store}, {title: 'Updated', class: 'nowrap wide', cell: row => ago(row.updatedAt)},
    ], collections) : empty('There are no collections. Add documents here, or with the command knowledge add.'));
    search.hidden = !names.length;
    if (String(names) !== String([...collection.options].map(({value}) => value))) show(collection, names.map(name => h('option', {selected: name === collection.value}, name)));
  }
  function add() {
    const name = h('input', {value: collection.value, autocapitalize: 'none'}), files = h('input', {type: 'file', multiple: true, accept: '.md,.txt,text/*'});
    return formDialog('Add documents', [h('label', {}, 'Collection name', name), h('label', {}, 'Text or Markdown files', files)], 'Add', async () => {
      if (!name.value || !files.files.length) throw new Error('Enter a name, and choose at least one file.');
      const documents = await Promise.all([...files.files].map(async file => ({name: file.name, text: await file.text()})));
      const {workflowId} = await api(`${pathOf(name.value)}/documents`, {method: 'POST', body: {documents}});
      const {error} = await api(`${workflowPath(workflowId)}?wait=20s`);
      if (error) throw new Error(error);
      await load();
    });
  }
  poll(list, 5000, signal, load);
}

const passage = ({marker, title, text, score}) => h('div', {},
  h('p', {}, h('code', {}, marker), ` ${title ?? ''} `, h('span', {class: 'muted'}, `score ${score.toFixed(3)}`)), h('pre', {class: 'prose', tabindex: 0}, text));

// The view for agents: the chat, the tools and the worker pools.
import {action, ago, api, failure, formDialog, h, heading, poll, show, state, table} from './base.js';
import {chat} from './chat.js';

export function open(main, {query, signal}) {
  const pools = h('div'), tools = h('div'), chatPanel = h('section', {class: 'panel stack'});
  show(main, heading('Agents', 'Chat with an agent, pause a tool, and see the workers that run them.'), chatPanel, tools, pools);
  chat(chatPanel, query, signal).catch(error => { if (!signal.aborted) show(chatPanel, failure(error)); });
  showTools(tools, signal);
  showPools(pools, signal);
}

function showTools(content, signal) {
  const post = async (name, what, body) => {
    await api(`/v1/tools/${encodeURIComponent(name)}/${what}`, {method: 'POST', body});
    await load();
  };
  const pause = name => {
    const reason = h('input', {maxlength: 500});
    return formDialog(`Pause ${name}`, [h('p', {}, 'New calls wait in all tenants until you resume the tool. Running calls finish.'),
      h('label', {}, 'Reason (optional)', reason)], 'Pause', () => post(name, 'pause', {reason: reason.value || undefined}));
  };
  const load = async () => {
    const {agents, paused} = await api('/v1/tools', {signal});
    const uses = Map.groupBy(agents.flatMap(agent => agent.tools.map(tool => ({...tool, agent: agent.name}))), tool => tool.name);
    const rows = [...new Set([...uses.keys(), ...paused.map(({tool}) => tool)])].sort()
      .map(key => ({key, uses: uses.get(key) ?? [], pause: paused.find(({tool}) => tool === key)}));
    show(content, rows.length > 0 && h('section', {class: 'panel'}, h('h2', {}, 'Tools'), table('Tools', [
      {title: 'Tool', cell: row => [row.key, h('small', {class: 'muted wide'}, row.uses[0]?.description)]},
      {title: 'Agents', class: 'wide', cell: row => row.uses.map(({agent}) => agent).join(', ')},
      {title: 'State', cell: ({pause}) => pause ? [state('paused'), h('small', {class: 'muted'}, [ago(pause.since), pause.reason].filter(Boolean).join(': '))] : state('active')},
      {title: 'Action', cell: ({key, pause: isPaused}) => isPaused
        ? action('Resume', () => post(key, 'resume'), {'aria-label': `Resume ${key}`, 'data-key': `tool ${key}`})
        : action('Pause', () => pause(key), {'aria-label': `Pause ${key}`, 'data-key': `tool ${key}`})},
    ], rows)));
  };
  poll(content, 5000, signal, load);
}

function showPools(content, signal) {
  const before = new Map();
  poll(content, 2000, signal, async () => {
    const rows = (await api('/v1/agents', {signal})).pools.map(pool => {
      const was = before.get(pool.name), now = performance.now();
      before.set(pool.name, {done: pool.doneTasks, at: now});
      return {...pool, rate: was && Math.max(pool.doneTasks - was.done, 0) / (now - was.at) * 1000};
    });
    show(content, h('section', {class: 'panel'}, h('h2', {}, 'Worker pools'), table('Worker pools', [
      {title: 'Pool', class: 'nowrap', cell: row => row.name},
      {title: 'Agents and activities', class: 'wide muted', cell: row => row.agents.filter(name => !name.startsWith('orchestra.')).join(', ')},
      {title: 'Workers', class: 'words', cell: row => row.workers.join(', ') || h('span', {class: 'failed'}, 'No workers')},
      {title: 'Open tasks', class: 'number', cell: row => row.openTasks.toLocaleString('en')},
      {title: 'Tasks per second', class: 'number wide', cell: ({rate}) => rate === undefined ? '' : rate.toFixed(rate < 10 ? 1 : 0)},
    ], rows)));
  });
}

// The cluster view: the partition ring, the members and recent events. Also the view of dead letters.
import {action, api, ago, count, empty, h, heading, idle, poll, pretty, show, state, table} from './base.js';

let members, placement;
const events = [];

export function open(main) {
  const ring = h('div', {class: 'panel'}), list = h('div', {class: 'panel'}), happened = h('div', {class: 'panel'});
  show(main, heading('Cluster', 'The members of the cluster, and the silo that owns each partition.'), h('div', {class: 'columns'}, ring, h('div', {}, list, happened)));
  const draw = () => {
    if (placement) show(ring, drawRing(), h('p', {class: 'muted'}, explain()));
    if (members) show(list, h('h2', {}, `Members of ${members.cluster}`), drawMembers());
    show(happened, h('h2', {}, 'Recent events'), events.length
      ? h('ul', {class: 'events', 'aria-live': 'polite'}, events.map(item =>
          h('li', {}, h('time', {datetime: item.at.toISOString()}, item.at.toLocaleTimeString()), item.text)))
      : h('p', {class: 'muted'}, 'Nothing has changed since you opened this page.'));
  };
  draw();
  return {onEvent(name, data) {
    if (name === 'members') { if (members) recordMemberChanges(members, data); members = data; }
    if (name === 'placement') { if (placement) recordPlacementChanges(placement, data); placement = data; }
    idle().then(draw);
  }};
}

// MARK: Recent events

function recordEvent(text) {
  events.unshift({at: new Date(), text});
  events.length = Math.min(events.length, 30);
}

const statusMessages = {
  alive: member => `${member.id} is online (${member.role ?? 'node'}).`,
  suspect: member => `${member.id} is not responding. Other members are probing it.`,
  dead: member => `${member.id} was declared dead.`,
  left: member => `${member.id} left the cluster.`,
};

function recordMemberChanges(before, now) {
  const old = new Map(before.members.map(member => [member.id, member]));
  for (const member of now.members) {
    const was = old.get(member.id);
    if (was?.status === member.status && was.generation === member.generation) continue;
    recordEvent(member.status === 'alive' && was && was.generation !== member.generation
      ? `${member.id} restarted.` : statusMessages[member.status]?.(member) ?? `${member.id} is ${member.status}.`);
  }
}

/// Records one event for each group of partitions that have the same previous owner and the same new owner.
function recordPlacementChanges(before, now) {
  const moves = new Map();
  now.partitions.forEach((partition, index) => {
    const from = before.partitions[index]?.owner, to = partition.owner;
    if (from === to) return;
    const way = !to ? `lost their owner ${from}` : from ? `moved from ${from} to ${to}` : `are now owned by ${to}`;
    moves.set(way, [...moves.get(way) ?? [], index]);
  });
  for (const [way, partitions] of moves) {
    recordEvent(`${count(partitions.length, 'partition')} ${partitions.length === 1 ? way.replace('their', 'its').replace('are', 'is') : way}.`);
  }
}

// MARK: Drawing

function silos() {
  const names = new Set(members?.members.filter(member => member.role === 'silo').map(member => member.id));
  for (const partition of placement?.partitions ?? []) if (partition.owner) names.add(partition.owner);
  return [...names].sort((a, b) => a.localeCompare(b, 'en', {numeric: true}));
}

const letter = index => String.fromCharCode(65 + index % 26);
const colour = index => `var(--silo-${index % 8})`;

/// Returns the SVG path of a ring segment that is centred on the origin.
function segment(from, to, inner, outer) {
  const point = (part, radius) => {
    const angle = 2 * Math.PI * part - Math.PI / 2;
    return `${(radius * Math.cos(angle)).toFixed(2)} ${(radius * Math.sin(angle)).toFixed(2)}`;
  };
  const large = to - from > .5 ? 1 : 0;
  // SVG cannot draw a full circle as one arc, so leave a tiny gap.
  if (to - from > .999) to -= .0005;
  return `M${point(from, outer)}A${outer} ${outer} 0 ${large} 1 ${point(to, outer)}L${point(to, inner)}A${inner} ${inner} 0 ${large} 0 ${point(from, inner)}Z`;
}

function drawRing() {
  const names = silos(), total = placement.partitions.length;
  const grains = placement.partitions.reduce((sum, partition) => sum + (partition.grains ?? 0), 0);
  const parts = placement.partitions.map((partition, index) => {
    const from = index / total, to = (index + 1) / total;
    const owner = names.indexOf(partition.owner), standby = names.indexOf(partition.standbys[0]?.silo);
    const title = `Partition ${partition.partition}: ${partition.owner ?? 'no owner'}${partition.state && partition.state !== 'serving' ? `, ${partition.state}` : ''}`
      + `, ${count(partition.grains ?? 0, 'grain')}${standby < 0 ? '' : `; standby ${partition.standbys.map(other => other.silo).join(', ')}`}`;
    const angle = 2 * Math.PI * (from + to) / 2 - Math.PI / 2;
    return h('g', {}, h('title', {}, title),
      h('path', {d: segment(from, to, 58, 88), class: owner < 0 ? 'unowned moving' : partition.state === 'serving' ? '' : 'moving', style: owner < 0 ? {} : {fill: colour(owner)}}),
      standby >= 0 && h('path', {d: segment(from, to, 91, 96), style: {fill: colour(standby)}}),
      total <= 40 && owner >= 0 && h('text', {x: (73 * Math.cos(angle)).toFixed(1), y: (73 * Math.sin(angle)).toFixed(1)}, letter(owner)));
  });
  return h('svg', {class: 'ring', viewBox: '-100 -100 200 200', role: 'img', 'aria-label': explain()}, parts,
    h('text', {class: 'middle', y: -6}, grains.toLocaleString('en')), h('text', {class: 'under', y: 14}, grains === 1 ? 'grain' : 'grains'));
}

function explain() {
  const open = placement.partitions.filter(partition => partition.state !== 'serving').length;
  const total = placement.partitions.length;
  return `${count(total, 'partition')}. Each letter identifies the silo that owns the partition, and the outer ring shows the standby. `
    + (open ? `${count(open, 'partition')} ${open === 1 ? 'is' : 'are'} being taken over.` : 'All partitions are available.');
}

function memberAction(label, id, properties) {
  const what = label.toLowerCase();
  return action(label, () => api(`/v1/cluster/members/${encodeURIComponent(id)}/${what}`, {method: 'POST'}), {
    'aria-label': `${label} ${id}`, 'data-key': `${what} ${id}`, ...properties});
}

function drawMembers() {
  const names = silos();
  const served = name => placement?.partitions.filter(partition => partition.owner === name).length ?? 0;
  const rows = members.members.map(member => ({...member, key: member.id}))
    .sort((a, b) => (b.role ?? '').localeCompare(a.role ?? '') || a.id.localeCompare(b.id, 'en', {numeric: true}));
  return table('Members', [
    {title: 'Name', class: 'words', cell: row => [names.includes(row.id) && h('span', {class: 'letter', style: {background: colour(names.indexOf(row.id))}}, letter(names.indexOf(row.id))), row.id]},
    {title: 'Role', class: 'wide nowrap', cell: row => row.role ?? ''},
    {title: 'State', cell: row => state(row.status)},
    {title: 'Since', class: 'wide nowrap', cell: row => ago(row.since)},
    {title: 'Partitions', class: 'number wide', cell: row => row.role === 'silo' ? String(served(row.id)) : ''},
    {title: 'Load', class: 'number wide', cell: row => row.load === undefined || row.status !== 'alive' ? '' : `${Math.round(row.load / 2.55)} %`},
    {title: 'Action', cell: row => row.status === 'alive' && h('div', {class: 'row buttons'},
      row.role === 'silo' && served(row.id) > 0 && memberAction('Drain', row.id, {title: 'Moves its partitions to the other silos'}),
      members.canKill && memberAction('Kill', row.id, {class: 'danger', title: 'Kills the process, which is then restarted immediately'}))},
  ], rows);
}

// MARK: Dead letters

/// The dead letters that were replayed in this tab, as partition/offset.
const replayed = new Set();

export function openDeadLetters(main, {signal}) {
  const content = h('div');
  show(main, heading('Dead letters', 'Records that could not be processed are kept as dead letters. This list shows the most recent ones in each partition.'), content);
  const replay = row => {
    const place = `${row.partition}/${row.offset}`;
    return replayed.has(place) ? 'Replayed' : action('Replay', async () => {
      await api(`/v1/dead-letters/${place}/replay`, {method: 'POST'});
      replayed.add(place);
      await load().catch(() => {});
    }, {title: 'Writes the record to its topic so that it is processed again', 'aria-label': `Replay ${pretty(row.key ?? row.offset)}`, 'data-key': place});
  };
  const load = async () => {
    const letters = await api('/v1/dead-letters', {signal});
    const reasons = Map.groupBy(letters, letter => letter.code);
    show(content, letters.length ? [...reasons].map(([code, all]) => h('section', {class: 'panel stack'},
      h('h2', {}, `${code}: ${count(all.length, 'record')}`),
      table(code, [
        {title: 'When', class: 'nowrap', cell: row => ago(row.at)},
        {title: 'Topic', class: 'wide', cell: row => row.topic},
        {title: 'Key', cell: row => row.key ?? ''},
        {title: 'Reason', cell: row => row.reason},
        {title: 'Action', cell: replay},
      ], all.slice(0, 50).map(row => ({...row, key: row.key ?? ''}))))) : h('div', {class: 'panel'}, empty('No dead letters.')));
  };
  poll(content, 5000, signal, load);
  return {onEvent() {}};
}

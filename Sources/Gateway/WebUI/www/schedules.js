// The view that lists, creates and ends schedules.
import {action, ago, api, empty, formDialog, h, heading, poll, queryString, show, state, table, workflowLink, workflowPath} from './base.js';
import {definitions, starter, workflowChooser} from './workflows.js';

export function open(main, {query, signal}) {
  const list = h('div', {class: 'panel'});
  show(main, heading('Schedules', 'Workflows that start at recurring times.', action('New schedule', create, {class: 'main'})), list);
  /// The input of each schedule. It is missing if the user may not read inputs.
  const inputs = new Map();
  const change = (id, what) => api(`${workflowPath(id)}/${what}`, {method: 'POST'}).then(load);
  const nextStart = ({customStatus, searchAttributes}) => {
    const {nextStart: time, previousStartStatus} = searchAttributes ?? {};
    if (!time) return customStatus ?? '';
    return [
      h('time', {title: new Date(time).toLocaleString()}, ago(time)),
      previousStartStatus === 'failed' && h('small', {class: 'failed'}, customStatus),
    ];
  };
  async function load() {
    const {workflows, next} = await api(`/v1/workflows?${queryString({workflow: 'schedule', status: 'running,suspended,scheduled', after: query.get('after')})}`, {signal});
    await Promise.all(workflows.filter(({workflowId: id}) => !inputs.has(id)).map(async ({workflowId: id}) => {
      inputs.set(id, (await api(`${workflowPath(id)}/inputs`, {signal}).catch(() => ({}))).input);
    }));
    show(list, workflows.length ? table('Schedules', [
      {title: 'State', class: 'wide', cell: row => state(row.status)},
      {title: 'Schedule', cell: row => [workflowLink(row.key, row.input?.workflow ?? row.key), row.input && h('small', {class: 'muted'}, h('code', {}, row.input.cron), ` ${row.input.timeZone ?? 'UTC'}`)]},
      {title: 'Next start', cell: row => row.error ? h('span', {class: 'failed'}, row.error) : nextStart(row)},
      {title: 'User', class: 'wide', cell: row => row.owner ?? ''},
      {title: 'Action', cell: ({key, status}) => h('div', {class: 'row'}, status === 'suspended' && action('Resume', () => change(key, 'resume'), {'aria-label': `Resume ${key}`}),
        action('End', () => formDialog('End this schedule?', h('p', {}, 'It starts no more workflows, and cannot be resumed.'), 'End the schedule', () => change(key, 'cancel'), {class: 'danger'}),
          {class: 'danger', 'aria-label': `End ${key}`, 'data-key': `end ${key}`}))},
    ], workflows.map(row => ({...row, key: row.workflowId, input: inputs.get(row.workflowId)}))) : empty('There are no active schedules.'),
    next && h('p', {}, h('a', {href: `#/schedules?${queryString({after: next})}`}, 'Older schedules')));
  }
  async function create() {
    const {elements, read} = workflowChooser((await definitions()).filter(({name}) => name !== 'schedule')), send = starter();
    const cron = h('input', {value: '0 8 * * 1-5', autocapitalize: 'none'}), zone = h('input', {value: Intl.DateTimeFormat().resolvedOptions().timeZone});
    await formDialog('New schedule', [h('div', {class: 'fields'}, h('label', {}, 'Times (crontab)', cron), h('label', {}, 'Time zone', zone)), elements], 'Create', async () => {
      // Reading the new schedule waits until it exists, so that the list has it.
      await api(workflowPath(await send({workflow: 'schedule', input: {...read(), cron: cron.value, timeZone: zone.value || undefined}})));
      await load();
    });
  }
  poll(list, 5000, signal, load);
}

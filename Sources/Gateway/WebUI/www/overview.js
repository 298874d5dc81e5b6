// The overview: charts of the last hour, and the latest failures.
import {api, empty, h, heading, money, poll, show, span, whole} from './base.js';
import {sampleName, sampleOffer} from './sample.js';
import {definitions, workflowTable} from './workflows.js';

const sum = values => values.reduce((total, value) => total + value, 0);
const duration = milliseconds => span(milliseconds / 1000);
const short = number => number.toLocaleString('en', {notation: 'compact', maximumSignificantDigits: 3});

export function open(main, {signal}) {
  const sample = h('div'), charts = h('div', {class: 'charts'}), latest = h('div'), failures = h('div');
  const section = (title, path, content) => h('section', {class: 'panel'}, h('div', {class: 'row'}, h('h2', {}, title), h('a', {href: path, 'aria-label': `Show all: ${title}`}, 'Show all')), content);
  show(main, heading('Overview', 'The model requests, tool calls and activities of all workers in the last hour.'), sample, charts,
    section('Latest runs', '#/workflows', latest), section('Latest failures', '#/workflows?status=failed', failures));
  definitions(signal).then(all => { if (all.some(({name}) => name === sampleName)) show(sample, sampleOffer()); }).catch(() => {});
  // The number of open tasks comes from Kafka and can take a while, so the charts do not wait for it.
  let minutes, openTasks;
  const draw = () => minutes && show(charts, drawCharts(minutes, openTasks));
  poll(charts, 5000, signal, async () => {
    ({minutes} = await api('/v1/cluster/statistics', {signal}));
    draw();
  });
  poll(h('div'), 5000, signal, async () => {
    openTasks = sum((await api('/v1/agents', {signal})).pools.map(pool => pool.openTasks));
    draw();
  });
  for (const [element, query, fallback] of [[latest, '', 'No workflow has run yet.'], [failures, '&status=failed', 'No workflow has failed.']]) {
    poll(element, 5000, signal, async () => {
      const {workflows} = await api(`/v1/workflows?limit=5${query}`, {signal});
      show(element, workflows.length ? workflowTable(workflows) : empty(fallback));
    });
  }
}

function drawCharts(minutes, openTasks) {
  const values = name => minutes.map(minute => minute[name] ?? 0), starts = minutes.map(({start}) => new Date(start));
  const [tasks, failures, tokens, cost] = ['tasks', 'failures', 'tokens', 'cost'].map(name => sum(values(name)));
  const last = minutes.findLast(minute => minute.tasks);
  return [
    {title: 'Throughput', figure: whole(tasks), note: 'tasks', unit: 'tasks per minute', values: values('tasks')},
    {title: 'Latency', figure: last ? duration(last.medianMilliseconds) : '–', note: last ? `median, ${duration(last.p95Milliseconds)} at p95` : '',
      unit: 'median and p95', values: values('medianMilliseconds'), behind: values('p95Milliseconds'), format: duration},
    {title: 'Failures', figure: whole(failures), note: tasks ? `(${short(100 * failures / tasks)}% of attempts)` : '', unit: 'attempts per minute', values: values('failures'), colour: 'failed'},
    {title: 'Backlog', figure: openTasks === undefined ? '–' : whole(openTasks), note: 'open tasks now', unit: 'waiting tasks', values: values('waitingTasks'), colour: 'waiting'},
    {title: 'Tokens', figure: short(tokens), note: 'input and output', unit: 'per minute', values: values('tokens')},
    {title: 'Cost', figure: money(cost), note: tokens && !cost ? 'no price in agent.prices' : 'in total', unit: 'per minute', values: values('cost'), format: money, colour: 'done'},
  ].map(options => chart(starts, options));
}

/// Creates a bar chart with one bar for each minute. `behind` has the values of paler bars behind them.
function chart(starts, {title, figure, note, unit, values, behind, format = short, colour = 'running'}) {
  const highest = Math.max(...behind ?? values), power = 10 ** Math.floor(Math.log10(highest || 1));
  const top = Math.max([1, 2, 4, 6, 10].map(factor => factor * power).find(round => round >= highest), format === short ? 2 : 0);
  const clock = time => time.toLocaleTimeString([], {hour: '2-digit', minute: '2-digit'});
  const bar = (value, index, name) => {
    const height = Math.max(100 * value / top, 1.5);
    return value > 0 && h('rect', {x: index + .1, width: .8, y: 100 - height, height, class: name});
  };
  return h('section', {class: 'panel chart', style: {'--colour': `var(--${colour})`}}, h('h2', {}, title, h('span', {class: 'muted'}, ` · ${unit}`)),
    h('p', {}, h('strong', {class: 'figure'}, figure), ' ', h('span', {class: 'muted'}, note)),
    h('div', {class: 'plot'}, h('div', {class: 'axis', 'aria-hidden': 'true'}, [top, top / 2, 0].map(value => h('span', {}, value && highest ? format(value) : value ? '' : '0'))),
      h('svg', {viewBox: `0 0 ${values.length} 100`, preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title}: ${unit}. The highest value is ${format(highest)}.`},
        h('path', {d: [0, 50, 100].map(y => `M0 ${y}H${values.length}`).join('')}),
        values.map((value, index) => h('g', {}, h('title', {}, `${clock(starts[index])}: ${format(value)}${behind ? `, p95 ${format(behind[index])}` : ''}`),
          h('rect', {x: index, width: 1, y: 0, height: 100, class: 'column'}), behind && bar(behind[index], index, 'behind'), bar(value, index)))),
      h('div', {class: 'times', 'aria-hidden': 'true'}, h('span', {}, clock(starts[0])), h('span', {}, clock(starts[starts.length / 2])), h('span', {}, 'now'))));
}

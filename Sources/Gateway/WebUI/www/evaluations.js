// The list of evaluations, and the report that shows recorded and new responses side by side.
import {action, ago, api, count, empty, facts, formDialog, h, heading, money, poll, pretty, queryString, show, span, state, table, tokens, whole, workflowLink} from './base.js';
import {showMarkdown} from './markdown.js';
import {toolCall} from './messages.js';

/// The outcomes, most serious first.
const outcomes = ['failed', 'diverged', 'changed', 'same'];
const pageSize = 20;

const amount = value => value ? money(value.micros / 1e6) : '';
const signed = value => value ? `${value.micros < 0 ? '' : '+'}${amount(value)}` : '';

export function open(main, {query, signal}) {
  const list = h('div', {class: 'panel'});
  show(main, heading('Evaluations', 'What would a new prompt or model have done in your recorded conversations?', action('New evaluation', start, {class: 'main'})), list);
  poll(list, 3000, signal, async () => {
    const {workflows, next} = await api(`/v1/workflows?${queryString({workflow: 'evaluation', after: query.get('after')})}`, {signal});
    show(list, workflows.length ? table('Evaluations', [
      {title: 'State', class: 'wide', cell: row => state(row.status)},
      {title: 'Agent', cell: row => h('a', {href: `#/evaluations/${encodeURIComponent(row.key)}`, 'data-key': row.key}, row.searchAttributes?.agent ?? row.key)},
      {title: 'Result', cell: row => row.error ? h('span', {class: 'failed'}, row.error) : row.customStatus ?? ''},
      {title: 'Started', class: 'nowrap wide', cell: row => ago(row.times.acceptedAt)},
    ], workflows.map(row => ({...row, key: row.workflowId}))) : empty('There are no evaluations yet. Start one here, or with the eval command.'),
    next && h('p', {}, h('a', {href: `#/evaluations?${queryString({after: next})}`}, 'Older evaluations')));
  });
}

async function start() {
  const {agents} = await api('/v1/tools');
  if (!agents.length) throw new Error('This application has no agents with instructions.');
  const agent = h('select', {}, agents.map(({name}) => h('option', {}, name))), last = h('input', {type: 'number', min: 1, max: 5000, value: 50});
  const instructions = h('textarea', {placeholder: 'The agent’s own instructions'}), model = h('input', {placeholder: 'The agent’s own model'});
  const rubric = h('input', {placeholder: 'Is the answer polite and correct?'}), budget = h('input', {type: 'number', min: 0, step: 'any', placeholder: 'No limit'});
  const label = (text, field) => h('label', {}, text, field);
  await formDialog('New evaluation', [
    h('p', {class: 'muted'}, 'The model requests are real and cost money. Tool results come from the recordings, so no tool runs.'),
    h('div', {class: 'fields'}, label('Agent', agent), label('Latest conversations', last)), label('Instructions (optional)', instructions),
    h('div', {class: 'fields'}, label('Model (optional)', model), label('Budget (optional)', budget)), label('Criteria for a model as judge (optional)', rubric),
  ], 'Start', async () => {
    const body = {
      agent: agent.value, last: Number(last.value), instructions: instructions.value || undefined, model: model.value || undefined,
      rubric: rubric.value || undefined, budget: budget.value ? Number(budget.value) : undefined,
    };
    location.hash = `#/evaluations/${encodeURIComponent((await api('/v1/evaluations', {method: 'POST', body})).workflowId)}`;
  });
}

export function openOne(main, {id, signal}) {
  const content = h('div'), done = new AbortController();
  show(main, heading('Evaluation', workflowLink(id, id)), content);
  poll(content, 1000, AbortSignal.any([signal, done.signal]), async () => {
    const {status, error, progress, report} = await api(`/v1/evaluations/${encodeURIComponent(id)}`, {signal});
    if (['completed', 'failed', 'cancelled'].includes(status)) done.abort();
    show(content, report ? drawReport(report) : h('div', {class: 'panel stack'}, h('p', {}, state(status), progress && ` ${progress.completed} of ${count(progress.total, 'case')}`),
      status === 'running' && h('progress', {max: progress?.total, value: progress?.completed, 'aria-label': 'Progress'}), error && h('p', {class: 'failed'}, error)));
  });
}

function drawReport({agent, cases, effectTotals, recorded, candidate, meanScores}) {
  const groups = Map.groupBy(cases, ({outcome}) => outcome), list = h('div');
  const ranked = cases.toSorted((a, b) => b.effects.length - a.effects.length || outcomes.indexOf(a.outcome) - outcomes.indexOf(b.outcome));
  const filter = h('select', {'aria-label': 'Outcome', 'data-filter': true, onchange: () => { show(list); showMore(); }},
    h('option', {value: ''}, 'All outcomes'), outcomes.filter(name => groups.has(name)).map(name => h('option', {}, name)));
  const more = h('button', {type: 'button', onclick: showMore}, 'Show more cases');
  function showMore() {
    const rest = ranked.filter(({outcome}) => !filter.value || outcome === filter.value).slice(list.children.length);
    list.append(...rest.slice(0, pageSize).map(drawCase));
    more.hidden = rest.length <= pageSize;
  }
  showMore();
  const measures = {
    'Tool calls': side => whole(side.toolCalls), Tokens: side => whole(tokens(side.usage)), Cost: side => amount(side.usage?.cost) || '–',
    'Median latency': side => side.medianMilliseconds === undefined ? '–' : span(side.medianMilliseconds / 1000),
  };
  return [
    h('div', {class: 'panel'}, facts({
      Agent: agent, Cases: cases.length, ...Object.fromEntries(outcomes.map(name => [name[0].toUpperCase() + name.slice(1), groups.get(name)?.length])),
      ...Object.fromEntries(Object.entries(meanScores).map(([name, score]) => [`Score: ${name}`, score.toFixed(2)])),
    })),
    h('div', {class: 'halves'},
      h('section', {class: `panel ${effectTotals.length ? 'attention' : ''}`}, h('h2', {}, 'Side effects'), effectTotals.length ? table('Side effects', [
        {title: 'Action', cell: row => row.action}, ...[['More', 'added'], ['Changed', 'changed'], ['Fewer', 'removed']].map(([title, name]) => ({title, class: 'number tight', cell: row => whole(row[name])})),
        {title: 'Amount', class: 'number', cell: row => h('strong', {}, signed(row.amount))},
      ], effectTotals) : empty('No side effect differs.')),
      h('section', {class: 'panel'}, h('h2', {}, 'Cases that were answered to the end'), cases.every(one => one.candidate.answer === undefined) ? empty('The candidate has no final answer to compare.') : table('Totals', [
        {title: 'Measure', cell: ([name]) => name}, {title: 'Recorded', class: 'number', cell: ([, of]) => of(recorded)}, {title: 'Candidate', class: 'number', cell: ([, of]) => of(candidate)},
      ], Object.entries(measures)))),
    h('div', {class: 'heading'}, h('div', {}, h('h2', {}, 'Cases')), filter), list, more,
  ];
}

function drawCase({id, input, outcome, recorded, candidate, effects, scores, judgment, error}) {
  const conversation = /^(.+)#\d+$/.exec(id)?.[1];
  const side = (title, {answer, toolCalls, usage, milliseconds}, fallback) => h('div', {class: 'stack'},
    h('div', {class: 'row'}, h('h3', {}, title), h('span', {class: 'muted'}, [usage && `${whole(tokens(usage))} tokens`, amount(usage?.cost), milliseconds && span(milliseconds / 1000)].filter(Boolean).join(' · '))),
    toolCalls.map(call => toolCall({name: call.name, arguments: JSON.stringify(call.arguments), outcome: call.outcome}, h('pre', {tabindex: 0}, call.result ?? pretty(call.arguments)))),
    answer === undefined ? h('p', {class: 'muted'}, fallback) : showMarkdown(h('div', {class: 'message assistant'}), answer));
  return h('article', {class: 'panel stack'},
    h('div', {class: 'row'}, state(outcome), conversation ? workflowLink(conversation, id) : id,
      effects.map(effect => h('strong', {class: 'effect'}, `${effect.kind}: ${effect.action} ${effect.subject} ${signed(effect.amount)}`)),
      Object.entries(scores).map(([name, score]) => h('span', {class: 'muted'}, `${name} ${score.toFixed(2)}`))),
    input && h('pre', {class: 'prose', tabindex: 0}, input), error && h('p', {class: 'failed'}, error),
    h('div', {class: 'halves'}, side('Recorded', recorded, 'There is no recorded answer.'),
      side('Candidate', candidate, outcome === 'diverged' ? 'The recording cannot answer the last call, so the case ends here. The tool did not run.' : 'There is no answer.')),
    judgment && h('p', {class: 'muted'}, `Judge: ${judgment}`));
}

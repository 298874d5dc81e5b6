// The positions of steps on the run inspector's timeline.
import {h} from './base.js';

/// Whether a worker performs the step.
export const isTask = step => step.kind === 'activity' || step.kind === 'agent' && !step.workflowId;

export const end = (step, now) => step.finishedAt ? Date.parse(step.finishedAt) : step.status === 'waiting' ? now : Date.parse(step.queuedAt);

/// Returns a function that maps an instant to a position on the timeline, from 0 to 1.
/// Periods in which no agent runs are compressed, so that an overnight wait for an approval does not hide seconds of
/// work.
export function scale(steps) {
  const now = Date.now(), worked = steps.filter(step => isTask(step));
  const edges = [...new Set(steps.flatMap(step => [Date.parse(step.queuedAt), end(step, now)]))].sort((a, b) => a - b);
  const sizes = edges.slice(1).map((to, index) => {
    const middle = (edges[index] + to) / 2;
    return {length: to - edges[index], isWork: worked.some(step => Date.parse(step.queuedAt) <= middle && middle <= end(step, now))};
  });
  const work = sizes.reduce((sum, size) => sum + (size.isWork ? size.length : 0), 0);
  const widths = sizes.map(size => size.isWork || !work ? size.length : Math.min(size.length, work / 8));
  const total = widths.reduce((sum, width) => sum + width, 0) || 1;
  return instant => {
    let sum = 0;
    for (let index = 0; index < widths.length; index++) {
      if (instant >= edges[index + 1]) sum += widths[index];
      else return (sum + widths[index] * Math.max(instant - edges[index], 0) / (sizes[index].length || 1)) / total;
    }
    return 1;
  };
}

/// Creates a step's bar. A pale part shows the time in the queue, and stripes show a wait for something else.
export function track(step, at, now) {
  const queued = Date.parse(step.queuedAt), last = end(step, now);
  const started = isTask(step) ? step.startedAt ? Date.parse(step.startedAt) : last : queued;
  const bar = (from, to, kind) => to >= from && h('span', {class: `bar ${kind}`, style: {left: `${at(from) * 100}%`, width: `${(at(to) - at(from)) * 100}%`}});
  const isWait = ['approval', 'timer', 'signal'].includes(step.kind) || step.status === 'waiting' && !isTask(step) && !step.workflowId;
  return h('span', {class: 'track', 'aria-hidden': 'true'}, started > queued && bar(queued, started, `queued ${step.status}`),
    bar(started, last, isWait ? 'asleep' : `${step.status} ${step.workflowId ? 'parent' : ''}`));
}

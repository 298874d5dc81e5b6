// The sample that a newcomer runs first. Only the `orchestra` executable has it.
import {action, api, h, newID} from './base.js';

export const sampleName = 'orchestra-sample';

const label = () => h('span', {class: 'state scripted'}, 'scripted model');

/// Creates the panel that starts the sample.
export function sampleOffer() {
  const id = newID().replace('page', 'sample');
  return h('section', {class: 'panel attention stack'}, h('div', {class: 'row'}, h('h2', {}, 'See Orchestra at work'), label()),
    h('p', {}, 'Four agents handle a customer’s complaint. You approve their refund, and you can kill a silo while they work. ',
      'The sample needs no API key, because its model only repeats a script. Everything else is the real runtime.'),
    h('div', {}, action('Run the sample', async () => {
      const {workflowId} = await api('/v1/workflows', {method: 'POST', body: {workflow: sampleName, input: {}, id}});
      location.hash = `#/workflows/${encodeURIComponent(workflowId)}`;
    }, {class: 'main'})));
}

/// Creates the panel that explains what to try in a run of the sample.
export async function sampleGuide(isOver, signal) {
  const {members, canKill} = await api('/v1/cluster/members', {signal}).catch(() => ({}));
  const silos = canKill ? members.filter(({role, status}) => role === 'silo' && status === 'alive').map(({id}) => id).sort() : [];
  const note = h('span', {role: 'status'});
  const kill = id => action(`Kill ${id}`, async () => {
    await api(`/v1/cluster/members/${encodeURIComponent(id)}/kill`, {method: 'POST'});
    note.textContent = `${id} was killed with SIGKILL, and is restarting.`;
  }, {class: 'danger', 'data-key': `kill ${id}`});
  return h('section', {class: 'panel stack'}, h('div', {class: 'row'}, h('h2', {}, 'Things to try'), label()), isOver
    ? h('p', {}, 'Select a step named “model 1” to see what was sent to the model. To use a real model, define an agent in agents/helper.yaml, as the README shows.')
    : [h('p', {}, silos.length > 0 && 'Kill any silo. The other silos take over its workflows, and no finished step runs again. ',
      'When the agents ask for the refund, change its amount if you like, and approve it.'), h('div', {class: 'row'}, silos.map(kill), note)]);
}

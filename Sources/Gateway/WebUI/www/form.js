// Forms that are generated from JSON schemas.
import {h, pretty, withDraft} from './base.js';

/// Creates a field for each property of a schema and for each member of `values`.
///
/// `read` returns the values. A field that the user has not changed keeps its original value exactly. With a `key`, the
/// fields keep their text when the view is redrawn.
export function schemaForm(schema, values = {}, key) {
  const required = new Set(schema.required), properties = new Map(Object.entries(schema.properties ?? {}));
  const given = new Map(Object.entries(values));
  const fields = [...new Set([...properties.keys(), ...given.keys()])].map(name => {
    const isRequired = required.has(name) || !properties.has(name);
    return field(name, properties.get(name) ?? {}, given.get(name), isRequired, key && `${key} ${name}`);
  });
  return {
    elements: fields.map(({element}) => element),
    isChanged: () => fields.some(({isChanged}) => isChanged()),
    read: () => Object.fromEntries(fields.map(({name, read}) => [name, read()]).filter(([, value]) => value !== undefined)),
  };
}

/// Returns enough rows to show a whole text in a narrow field. Not every browser fits a field to its content.
export function rowsFor(text) {
  const columns = 30;
  return text.split(/\r\n?|\n/).reduce((rows, line) => rows + Math.max(Math.ceil(line.length / columns), 1), 0);
}

function field(name, property, value, isRequired, key) {
  const declared = [property.type].flat()[0];
  // A value that does not fit the schema is shown as it is, so that an approver never sees a different one.
  const type = value === undefined ? (declared === 'integer' ? 'number' : declared) : typeof value;
  const choices = (value === undefined || property.enum?.includes(value)) && property.enum;
  const text = value === undefined ? '' : pretty(value);
  const input = choices ? h('select', {}, !isRequired && h('option', {value: ''}, ''), choices.map(choice => h('option', {value: String(choice), selected: choice === value}, String(choice))))
    : type === 'boolean' ? h('input', {type: 'checkbox', checked: value})
    : type === 'number' ? h('input', {type: 'number', step: declared === 'integer' ? 1 : 'any', min: property.minimum, max: property.maximum, value})
    : h('textarea', {class: 'grows', rows: rowsFor(text), placeholder: type === 'string' ? '' : 'JSON'}, text);
  const current = () => input.type === 'checkbox' ? input.checked : input.value, initial = current();
  const isChanged = () => current() !== initial;
  if (key) {
    input.dataset.key = key;
    withDraft(input);
  }
  const element = h('label', {class: 'field'}, name, !isRequired && h('span', {class: 'muted'}, ' (optional)'), ' ', input,
    property.description && h('small', {class: 'muted'}, property.description));
  return {name, element, isChanged, read() {
    if (value !== undefined && !isChanged()) return value;
    if (input.type === 'checkbox') return input.checked || isRequired || isChanged() ? input.checked : undefined;
    if (input.validity.badInput) throw new Error(`${name} is not a number.`);
    if (input.value === '' && !isRequired) return undefined;
    if (choices) return choices.find(choice => String(choice) === input.value);
    if (type === 'string') return input.value;
    if (input.value === '') throw new Error(`${name} needs a value.`);
    try { return JSON.parse(input.value); } catch { throw new Error(`${name} is not valid JSON.`); }
  }};
}

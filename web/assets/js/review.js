// Rows of training data one by one: keep, drop, edit.
import { byId, el, say } from './dom.js';
import { act, button } from './actions.js';
import { ask, tell } from './api.js';
import { count } from './format.js';
import { forPage, themed } from './theme.js';

/**
 * @typedef {{data: number, queue: number, next: number, kept: number, dropped: number, edited: number}} Counts
 * @typedef {{name: string, text: string, fixed?: boolean}} Field
 * @typedef {{file: string, line: number, says?: string[], choice: string, fields: Field[], answer: number}} Row
 */

const main = byId('main');
/** @type {Counts} */
let counts = { data: 0, queue: 0, next: 0, kept: 0, dropped: 0, edited: 0 };
let at = 0;
/** @type {Row|null} */
let row = null;
/** The texts under edit, one for each field. @type {(HTMLTextAreaElement|null)[]|null} */
let texts = null;

/** The row that the list of mistakes has opened for editing, as #12; null: rows are gone through one by one. */
const opened = /^#\d+$/.test(location.hash) ? Number(location.hash.slice(1)) : null;
/** Ends an edit: back to that list, or to the row. */
const leave = () => (opened === null ? draw(false) : location.assign('/#' + at));

const words = /** @type {Record<string, string>} */ ({ keep: 'kept', drop: 'dropped', edit: 'edited' });

/** @param {number} to */
async function show(to) {
  at = Math.max(0, Math.min(to, counts.queue - 1));
  row = /** @type {Row} */ (await ask('review/' + at));
  draw(false);
  scrollTo(0, 0);
}

/** @param {boolean} editing */
function draw(editing) {
  if (!row) return;
  say(byId('count'), `${count(counts.kept)} kept · ${count(counts.dropped)} dropped · ${count(counts.edited)} edited`);
  texts = editing ? row.fields.map((f) => (f.fixed ? null : area(f))) : null;
  const fields = row.fields.map((f, i) => el('div', { class: 'field' }, el('dt', {}, f.name), el('dd', {}, texts?.[i] ?? f.text)));
  const pressed = (/** @type {string} */ choice) => ({ 'aria-pressed': String(row?.choice === choice) });
  main.replaceChildren(
    el('div', { class: 'head' },
      el('div', {}, el('h1', {}, `${count(at + 1)} of ${count(counts.queue)}`), el('small', {}, `${row.file}:${row.line}`), row.choice ? el('span', { class: 'chip' }, words[row.choice]) : null),
      el('div', { class: 'controls' }, ...(editing
        ? [button('Back', 'Escape', leave), button('Save', 'Control+Enter', save, { class: 'strong' })]
        : [button('←', 'ArrowLeft', () => act(() => show(at - 1)), { 'aria-label': 'The row before' }), button('→', 'ArrowRight', () => act(() => show(at + 1)), { 'aria-label': 'The next row' }),
          button('Keep', 'k', () => choose('keep'), pressed('keep')), button('Drop', 'd', () => choose('drop'), pressed('drop')),
          button('Edit', 'e', () => draw(true), pressed('edit')), button('Finish', 'f', finish)]))),
    ...(row.says ?? []).map((s) => el('p', { class: 'why' }, s)),
    el('dl', { class: 'fields' }, ...fields),
    el('p', { class: 'note' }, editing ? 'Ctrl+Enter saves, Esc goes back.' : 'Keys: k keep, d drop, e edit, u undo, ← → rows, f finish, t colours.'));
  if (editing) (texts?.[row.answer] ?? texts?.findLast((t) => t))?.focus();
  document.title = `${at + 1} of ${counts.queue} · Skein`;
}

/** @param {Field} f */
function area(f) {
  const field = /** @type {HTMLTextAreaElement} */ (el('textarea', { 'aria-label': f.name, rows: Math.min(24, f.text.split('\n').length + Math.ceil(f.text.length / 100) + 1) }));
  field.value = f.text;
  field.dataset.was = field.value; // browsers write ends of lines in their own way
  return field;
}

/** @param {string} choice @param {(string|null)[]} [edited] */
const choose = (choice, edited) => act(async () => {
  counts = await tell('review/' + at, { choice, texts: edited });
  if (opened !== null) return location.assign('/#' + Math.min(at + 1, counts.queue - 1));
  await show(choice && at + 1 === counts.queue && counts.next < counts.queue ? counts.next : at + (choice ? 1 : 0));
});

const save = () => choose('edit', (texts ?? []).map((t) => (t && t.value !== t.dataset.was ? t.value : null)));

const finish = () => act(async () => {
  const c = /** @type {Counts} */ (await tell('review/end', {}));
  row = null;
  main.replaceChildren(el('h1', {}, 'Finished'), el('p', {}, c.kept + c.dropped + c.edited
    ? 'The rows are written to their new file; the terminal names it. You can close this page.' : 'Nothing was decided, so nothing is written. You can close this page.'));
});

document.addEventListener('keydown', (e) => {
  if (!row) return;
  if (texts) {
    if (e.key === 'Escape') leave();
    else if (e.key === 'Enter' && (e.ctrlKey || e.metaKey)) save();
    return;
  }
  if (!forPage(e)) return;
  const keys = /** @type {Record<string, () => void>} */ ({
    k: () => choose('keep'), d: () => choose('drop'), e: () => draw(true), u: () => choose(''), f: finish,
    ArrowLeft: () => act(() => show(at - 1)), ArrowRight: () => act(() => show(at + 1)),
  });
  if (Object.hasOwn(keys, e.key)) {
    e.preventDefault();
    keys[e.key]();
  }
});

themed();
act(async () => {
  counts = await ask('review');
  await show(opened ?? counts.next);
  if (opened !== null) draw(true);
});

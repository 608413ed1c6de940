// A model's wrong answers, grouped by kind. One key opens a row in the editor of skein data review.
import { act, button } from './actions.js';
import { ask, tell } from './api.js';
import { byId, el, say } from './dom.js';
import { count } from './format.js';
import { forPage, themed } from './theme.js';

/** @typedef {{kind: string, question: string, answer: string, want: string, choice: string}} Mistake */

const main = byId('main');
/** @type {Mistake[]} */
let mistakes = [];
/** @type {HTMLElement[]} */
let rows = [];
let at = Number(location.hash.slice(1)) || 0;

const words = /** @type {Record<string, string>} */ ({ keep: 'kept', drop: 'dropped', edit: 'edited' });

/** @param {number} to */
function select(to) {
  rows[at]?.removeAttribute('aria-current');
  at = Math.max(0, Math.min(to, rows.length - 1));
  rows[at].setAttribute('aria-current', 'true');
  rows[at].scrollIntoView({ block: 'nearest' });
}

/** @param {number} i */
const edit = (i) => location.assign('/assets/review.html#' + i);

/** @param {number} i @param {string} choice */
const choose = (i, choice) => act(async () => {
  if (choice === 'keep' && mistakes[i].choice === 'edit') return select(i + 1); // it is kept, with its edit
  await tell('review/' + i, { choice });
  if (mistakes[i].choice === 'edit') mistakes = await ask('mistakes'); // it has its old texts again
  mistakes[i].choice = choice;
  const now = row(mistakes[i], i);
  rows[i].replaceWith(now);
  rows[i] = now;
  tally();
  select(choice ? i + 1 : i);
});

/** @param {Mistake} m @param {number} i */
function row(m, i) {
  const part = (/** @type {string} */ name, /** @type {string} */ text, kind = '') => el('div', { class: 'part ' + kind }, el('small', {}, name), el('p', { dir: 'auto' }, text));
  const pressed = (/** @type {string} */ choice) => ({ 'aria-pressed': String(m.choice === choice) });
  return el('li', {}, part('Question', m.question), part('The model', m.answer, 'wrong'), part('The data', m.want, 'right'),
    el('div', { class: 'controls' }, m.choice ? el('span', { class: 'chip' }, words[m.choice]) : null,
      button('Edit', 'e', () => edit(i), pressed('edit')), button('Keep', 'k', () => choose(i, 'keep'), pressed('keep')), button('Drop', 'd', () => choose(i, 'drop'), pressed('drop'))));
}

function tally() {
  const n = mistakes.filter((m) => m.choice === 'keep' || m.choice === 'edit').length;
  say(byId('count'), `${count(n)} for the next training`);
}

const finish = () => act(async () => {
  await tell('review/end', {});
  rows = [];
  main.replaceChildren(el('h1', {}, 'Finished'), el('p', {}, 'The terminal names the file of corrections, and the command that adds them to your data. You can close this page.'));
});

function draw() {
  rows = mistakes.map(row);
  const kinds = [...new Set(mistakes.map((m) => m.kind))].map((kind) => ({ kind, places: mistakes.flatMap((m, i) => (m.kind === kind ? [i] : [])) }));
  main.replaceChildren(
    el('div', { class: 'head' }, el('div', {}, el('h1', {}, `${count(mistakes.length)} wrong ${mistakes.length === 1 ? 'answer' : 'answers'}`)), button('Finish', 'f', finish, { class: 'strong' })),
    el('p', { class: 'why' }, 'Keep a row to train on the answer of the data. Edit it if that answer or the question needs a correction.'),
    el('p', { class: 'note keys' }, 'Keys: ↑ ↓ rows, e edit, k keep, d drop, u undo, f finish, t colours.'),
    el('ul', { class: 'kinds' }, ...kinds.map(({ kind, places }) => el('li', {},
      el('button', { type: 'button', onclick: () => select(places[0]) }, kind, el('b', {}, count(places.length))), el('progress', { max: mistakes.length, value: places.length, 'aria-hidden': 'true' })))),
    ...kinds.map(({ kind, places }) => el('section', { class: 'mistakes' }, el('h2', {}, `${kind} · ${count(places.length)}`), el('ol', {}, ...places.map((i) => rows[i])))));
  tally();
  select(at);
}

document.addEventListener('keydown', (e) => {
  const keys = /** @type {Record<string, () => void>} */ ({
    e: () => edit(at), k: () => choose(at, 'keep'), d: () => choose(at, 'drop'), u: () => choose(at, ''), f: finish,
    ArrowUp: () => select(at - 1), ArrowDown: () => select(at + 1),
  });
  if (rows.length && forPage(e) && Object.hasOwn(keys, e.key)) {
    e.preventDefault();
    keys[e.key]();
  }
});

themed();
act(async () => {
  mistakes = await ask('mistakes');
  draw();
});

// Two answers side by side, for a person to choose the better one. The page never learns which model wrote which.
import { act, button } from './actions.js';
import { ask, tell } from './api.js';
import { byId, el, say } from './dom.js';
import { count } from './format.js';
import { forPage, themed } from './theme.js';

/**
 * @typedef {{role: string, content: string|null, tool_calls?: object[]}} Turn
 * @typedef {{at: number, of: number, done: number, criterion: string, prompt?: string|Turn[], want?: string, answers: string[], choice?: string,
 *   comment?: string}} Ballot
 */

const main = byId('main');
let judge = localStorage.getItem('judge') ?? '';
/** @type {Ballot|null} */
let ballot = null;
const comment = /** @type {HTMLTextAreaElement} */ (el('textarea', { rows: 2, maxlength: 2000, id: 'comment', dir: 'auto' }));

function askName() {
  ballot = null;
  const name = /** @type {HTMLInputElement} */ (el('input', { id: 'name', maxlength: 64, required: true, autocomplete: 'name', value: judge }));
  const begin = (/** @type {Event} */ e) => {
    e.preventDefault();
    judge = name.value.trim();
    show();
  };
  main.replaceChildren(el('form', { class: 'welcome', onsubmit: begin },
    el('h1', {}, 'Which answer is better?'),
    el('p', { class: 'why' }, 'You get questions with two answers each, in random order. Every verdict is saved at once: stop when you like, and come back under the same name.'),
    el('label', { for: 'name' }, 'Your name'), el('div', { class: 'controls' }, name, el('button', { class: 'strong' }, 'Begin'))));
  name.focus();
}

/** @param {number} [at] the place of a pair; left out: the first that is not judged */
const show = (at = -1) => act(async () => {
  draw(await ask(`ballot?judge=${encodeURIComponent(judge)}&at=${at}`));
  localStorage.setItem('judge', judge);
});

/** @param {string} choice */
const vote = (choice) => act(async () => {
  if (!ballot || ballot.at === ballot.of) return;
  try {
    draw(await tell('ballot', { judge, at: ballot.at, choice, comment: comment.value }));
  } catch (e) {
    throw new Error(`Not saved: ${/** @type {Error} */ (e).message}. Your earlier verdicts are safe; choose again to retry.`);
  }
});

/** @param {number} by */
const move = (by) => { if (ballot) show(Math.max(0, Math.min(ballot.at + by, ballot.of - 1))); };

/** @param {string|Turn[]} prompt */
function turns(prompt) {
  const list = typeof prompt === 'string' ? [{ role: 'prompt', content: prompt }] : prompt;
  return el('dl', { class: 'fields' }, ...list.map((/** @type {Turn} */ t) => el('div', { class: 'field ' + (t.role === 'system' ? 'quiet' : '') },
    el('dt', {}, t.role), el('dd', { dir: 'auto' }, t.content, t.tool_calls ? JSON.stringify(t.tool_calls) : null))));
}

/** @param {Ballot} b */
function draw(b) {
  ballot = b;
  say(byId('count'), `${judge} · ${count(b.done)} of ${count(b.of)}`);
  const back = button('←', 'ArrowLeft', () => move(-1), { 'aria-label': 'The pair before', disabled: b.at === 0 });
  const other = el('button', { type: 'button', class: 'quiet', onclick: askName }, `Not ${judge}?`);
  if (b.at === b.of) {
    main.replaceChildren(el('h1', {}, 'Thank you'), el('p', {}, 'You have judged every pair, and your verdicts are saved. You can close this page, or go back to change one.'),
      el('div', { class: 'controls' }, back, other));
    return;
  }
  comment.value = b.comment ?? '';
  const choice = (/** @type {string} */ name, /** @type {string} */ key, /** @type {string} */ value) => button(name, key, () => vote(value), { 'aria-pressed': String(b.choice === value) });
  main.replaceChildren(
    el('div', { class: 'head' }, el('div', {}, el('h1', {}, b.criterion)),
      el('div', { class: 'controls' }, el('small', { id: 'place' }, `Pair ${count(b.at + 1)}`), back, button('→', 'ArrowRight', () => move(1), { 'aria-label': 'The next pair', disabled: b.at + 1 === b.of }))),
    el('progress', { max: b.of, value: b.done, 'aria-label': 'Judged' }),
    turns(b.prompt ?? ''),
    el('div', { class: 'pair' }, ...b.answers.map((text, i) => el('section', {}, el('h2', {}, `Answer ${i + 1}`), text ? el('p', { dir: 'auto' }, text) : el('small', {}, 'No answer')))),
    b.want ? el('details', {}, el('summary', {}, 'The answer in the data'), el('p', { class: 'text', dir: 'auto' }, b.want)) : '',
    el('label', { for: 'comment', class: 'comment' }, 'Comment, saved with your verdict'), comment,
    el('div', { class: 'choices' }, choice('1 is better', '1', 'first'), choice('2 is better', '2', 'second'), choice('Tie', '3', 'tie'), choice('Both bad', '4', 'both bad')),
    el('p', { class: 'note' }, el('span', { class: 'keys' }, 'Keys: 1 and 2 choose an answer, 3 tie, 4 both bad, c comment (Esc leaves it), ← → pairs, t colours. '), other));
  main.focus();
  scrollTo(0, 0);
}

document.addEventListener('keydown', (e) => {
  if (e.key === 'Escape' && e.target === comment) main.focus();
  const keys = /** @type {Record<string, () => void>} */ ({
    1: () => vote('first'), 2: () => vote('second'), 3: () => vote('tie'), 4: () => vote('both bad'), c: () => comment.focus(),
    ArrowLeft: () => move(-1), ArrowRight: () => move(1),
  });
  if (ballot && !e.repeat && forPage(e) && Object.hasOwn(keys, e.key)) { // a key that is held down judges one pair, not all
    e.preventDefault();
    keys[e.key]();
  }
});

themed();
if (judge) show();
else askName();

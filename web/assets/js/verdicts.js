// What the verdicts of people show so far, beside those of a judging model and the metrics.
import { act } from './actions.js';
import { ask } from './api.js';
import { byId, el, say } from './dom.js';
import { count } from './format.js';
import { themed } from './theme.js';

/**
 * @typedef {{by: string, kind: string, questions: number, scores: number[], difference: number, within?: {low: number, high: number}, chance: number,
 *   verdict: string, tied?: number, agrees?: number}} Score
 * @typedef {{question: string, answers: string[], disputed: boolean, verdicts: {judge: string, choice: string, first: string, comment?: string}[]}} Remark
 * @typedef {{models: string[], questions: number, same: number, scores: Score[], agreement: {items: number, share: number, alpha?: number},
 *   notes?: string[], remarks?: Remark[], preferences: number}} Results
 */

const every = 5000;
const remarksMax = 200;
let drawn = '';

/** @param {number} v */
const signed = (v) => (v > 0 ? '+' : v < 0 ? '−' : '') + Math.abs(v).toFixed(0);

/** @param {Score} s @param {string[]} models */
const verdict = (s, models) => (s.verdict === 'cannot tell' ? 'cannot tell' : `${models[s.verdict === 'better' ? 1 : 0]} is better`);

/** The interval on a line from −100 to 100. @param {Score} s */
function interval(s) {
  const range = el('i', { class: 'range' });
  const point = el('i', { class: 'point' });
  const { low, high } = s.within ?? { low: s.difference, high: s.difference };
  range.style.left = 50 + low / 2 + '%';
  range.style.width = (high - low) / 2 + '%';
  point.style.left = 50 + s.difference / 2 + '%';
  return el('div', { class: 'interval' + (s.verdict === 'cannot tell' ? '' : ' clear'), 'aria-hidden': 'true' }, range, point);
}

/** @param {Score} s @param {string[]} models */
function score(s, models) {
  const facts = s.kind === 'metric' ? [`${s.scores[0].toFixed(1)} and ${s.scores[1].toFixed(1)} on ${count(s.questions)} questions`]
    : [`wins ${s.scores.map((share) => count((share * s.questions) / 100)).join(' : ')}, ${count(s.tied ?? 0)} tied`];
  if (s.agrees !== undefined) facts.push(`as people do in ${s.agrees.toFixed(0)} %`);
  return el('li', { class: s.kind },
    el('div', {}, el('b', {}, s.kind === 'model' || s.kind === 'metric' ? `${s.kind} ${s.by}` : s.by), el('small', {}, facts.join(' · '))),
    interval(s),
    el('div', {}, el('span', {}, verdict(s, models)), el('small', {}, `${signed(s.difference)}${s.within ? ` (${signed(s.within.low)} to ${signed(s.within.high)})` : ''}, ${s.chance < 0.001 ? 'p\u00a0<\u00a00.001' : 'p\u00a0=\u00a0' + Number(s.chance.toPrecision(2))}`)));
}

/** @param {Remark} r @param {string[]} models */
function remark(r, models) {
  const part = (/** @type {string} */ name, /** @type {string} */ text) => el('div', { class: 'part' }, el('small', {}, name), el('p', { dir: 'auto' }, text));
  const chosen = /** @type {Record<string, string>} */ ({ a: models[0], b: models[1] });
  return el('li', {}, part('Question', r.question), part(models[0], r.answers[0]), part(models[1], r.answers[1]),
    el('ul', { class: 'votes' }, r.disputed ? el('li', { class: 'chip failed' }, 'disputed') : null,
      ...r.verdicts.map((v) => el('li', {}, el('b', {}, v.judge), ': ', chosen[v.choice] ?? v.choice, v.comment ? el('q', { dir: 'auto' }, v.comment) : null,
        v.comment ? el('small', {}, `with ${chosen[v.first]} as answer 1`) : null))));
}

/** @param {Results} r */
function draw(r) {
  const people = r.scores.find((s) => s.kind === 'people');
  const { items, share, alpha } = r.agreement;
  const remarks = r.remarks ?? [];
  const figure = (/** @type {string} */ name, /** @type {string} */ value) => el('div', {}, el('dt', {}, name), el('dd', {}, value));
  const clear = people && people.verdict !== 'cannot tell';
  say(byId('count'), `${count(r.questions)} questions`);
  byId('main').replaceChildren(
    el('div', { class: 'head' }, el('div', {}, el('h1', {}, `${r.models[0]} against ${r.models[1]}`))),
    people ? el('p', { class: 'verdict ' + (clear ? 'good' : 'flat') }, clear ? `People find that ${verdict(people, r.models)}.` : 'The verdicts so far do not show which is better.') : '',
    ...(r.notes ?? []).map((n) => el('p', { class: 'why' }, n.charAt(0).toUpperCase() + n.slice(1) + '.')),
    el('dl', { class: 'figures' },
      figure('Pairs judged', `${count(people?.questions ?? 0)} of ${count(r.questions - r.same)}`), figure('By several', count(items)),
      figure('Agreement', items ? share.toFixed(0) + ' %' : '–'), figure('Krippendorff’s α', alpha === undefined ? '–' : alpha.toFixed(2)),
      figure('Same answer', count(r.same)), figure('Preference rows', count(r.preferences))),
    el('h2', {}, 'Difference in points, with its 95 % interval'),
    el('ul', { class: 'scores' },
      el('li', { class: 'axis', 'aria-hidden': 'true' }, el('div'), el('div', { class: 'ends' }, el('small', {}, '← ' + r.models[0]), el('small', {}, r.models[1] + ' →')), el('div')),
      ...r.scores.map((s) => score(s, r.models))),
    remarks.length ? el('section', { class: 'mistakes' }, el('h2', {}, `Disputed pairs and comments · ${count(remarks.length)}`), el('ol', {}, ...remarks.slice(0, remarksMax).map((m) => remark(m, r.models)))) : '',
    remarks.length > remarksMax ? el('p', { class: 'note' }, `The first ${remarksMax} are shown; --results -o json prints all.`) : '');
}

async function refresh() {
  await act(async () => {
    const results = await ask('results');
    if (JSON.stringify(results) !== drawn) draw(results); // else a selection stays
    drawn = JSON.stringify(results);
  });
  setTimeout(refresh, every);
}

themed();
refresh();

// What changed: how far each layer of a job that is done has moved, and how much of that each rank holds.
import { el } from './dom.js';
import { count } from './format.js';

/**
 * @typedef {{name: string, change: number, held?: number[]}} Part
 * @typedef {{step: number, ranks?: number[], all: Part, layers: Part[], modules?: Part[], sampled?: boolean, advice: string[]}} Delta
 */

/**
 * @param {string} title
 * @param {Part[]} parts
 * @param {number[]} ranks
 */
function table(title, parts, ranks) {
  const most = Math.max(...parts.map((p) => p.change)) || 1;
  const cell = (/** @type {number|undefined} */ share) => {
    const node = el('td', { class: 'share' }, share === undefined ? '' : (100 * share).toFixed(0));
    node.style.background = `color-mix(in srgb, var(--train) ${45 * (share ?? 0)}%, transparent)`;
    return node;
  };
  return el('div', { class: 'wide' }, el('table', {},
    el('thead', {}, el('tr', {}, el('th', { scope: 'col' }, title), el('th', { scope: 'col', colspan: 2 }, 'Moved by'),
      ...ranks.map((r) => el('th', { scope: 'col', class: 'share', title: `percent that rank ${r} holds` }, 'r' + r)))),
    el('tbody', {}, ...parts.map((p) => el('tr', {}, el('th', { scope: 'row' }, p.name.replace(/^layer\./, '')),
      el('td', {}, Number((100 * p.change).toPrecision(p.change < 1 ? 2 : 3)) + ' %'), el('td', { class: 'length' }, el('progress', { max: '1', value: p.change / most, 'aria-hidden': 'true' })),
      ...ranks.map((_, i) => cell(p.held?.[i])))))));
}

export class DeltaView {
  constructor() {
    this.node = el('section', { class: 'delta', hidden: true });
  }

  /** @param {Delta|undefined} d it never changes once it is known */
  update(d) {
    if (!d || !this.node.hidden) return;
    const ranks = d.ranks ?? [];
    this.node.hidden = false;
    this.node.append(el('h2', {}, 'What changed'), el('ul', { class: 'advice' }, ...d.advice.map((text) => el('li', {}, text))),
      el('p', { class: 'note' }, `‖ΔW‖ / ‖W‖ of the trained matrices after step ${count(d.step)}` +
        (ranks.length ? ', and the share of ‖ΔW‖² that each rank holds' : '') + (d.sampled ? '; estimated from samples' : '')),
      el('div', { class: 'tables' }, table('Layer', d.layers, ranks), table('Module', [...d.modules ?? [], d.all], ranks)));
  }
}

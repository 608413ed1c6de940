// The first page: all jobs, those that are not over first.
import { el, list, say, still } from './dom.js';
import * as api from './api.js';
import { ago, count, duration, loss } from './format.js';

/** @typedef {import('./api.js').Job} Job */

export const over = (/** @type {Job} */ j) => ['done', 'failed', 'canceled'].includes(j.phase);

/** @param {Job} j */
export function result(j) {
  return j.result && typeof j.result === 'object' ? j.result : {};
}

/** @param {Job} j */
function when(j) {
  if (over(j)) return ago(j.changed) + ' ago';
  if (j.phase === 'running' && j.progress) return duration(j.progress.etaSeconds) + ' left';
  return 'since ' + ago(j.changed);
}

/** @param {string} phase */
export const chip = (phase) => el('span', { class: 'chip ' + phase }, phase);

/** A row of the table of jobs. */
function row() {
  const cells = {
    name: el('a', {}), id: el('span', { class: 'id' }), phase: el('td', { class: 'phase' }), bar: el('progress', { max: '1' }), steps: el('span', { class: 'steps' }),
    train: el('td', { class: 'number', 'data-name': 'loss' }), held: el('td', { class: 'number', 'data-name': 'held-out' }), speed: el('td', { class: 'number', 'data-name': 'tokens/s' }),
    workers: el('td', { class: 'number', 'data-name': 'workers' }), when: el('td', { class: 'when' }),
  };
  const node = el('tr', {}, el('td', { class: 'job' }, cells.name, ' ', cells.id), cells.phase, el('td', { class: 'steps' }, cells.bar, cells.steps),
    cells.train, cells.held, cells.speed, cells.workers, cells.when);
  return {
    node,
    /** @param {Job} j */
    update(j) {
      cells.name.setAttribute('href', '#/jobs/' + encodeURIComponent(j.id));
      say(cells.name, j.name);
      say(cells.id, j.id.startsWith(j.name + '-') ? j.id.slice(j.name.length) : j.id);
      if (cells.phase.textContent !== j.phase) cells.phase.replaceChildren(chip(j.phase));
      cells.phase.title = j.waitingFor || j.reason || '';
      cells.bar.setAttribute('value', String(j.steps ? j.step / j.steps : 0));
      cells.bar.setAttribute('aria-label', j.steps ? `step ${j.step} of ${j.steps}` : 'not begun');
      say(cells.steps, j.steps ? count(j.step) + ' / ' + count(j.steps) : '–');
      say(cells.train, loss(j.progress?.loss || undefined)); // 0: only what was measured at the end is known
      say(cells.held, loss(j.progress?.validationLoss));
      say(cells.speed, j.phase === 'running' && j.progress ? count(j.progress.tokensPerSecond) : '–');
      say(cells.workers, j.workers?.length ?? '–');
      say(cells.when, when(j));
    },
  };
}

export class JobsView {
  constructor() {
    this.title = 'Jobs';
    this.filter = el('input', { type: 'search', placeholder: 'Filter by name or phase ( / )', 'aria-label': 'Filter jobs', oninput: () => this.show() });
    this.rows = el('tbody');
    this.empty = el('p', { class: 'empty' });
    const head = el('thead', {}, el('tr', {}, ...['Job', 'Phase', 'Steps', 'Loss', 'Held-out', 'Tokens/s', 'Workers', ''].map((t, i) => el('th', { scope: 'col', class: i > 2 && i < 7 ? 'number' : null }, t))));
    this.table = el('table', { class: 'jobs' }, head, this.rows);
    this.sweeps = el('ul', { class: 'sweeps', 'aria-label': 'Sweeps' });
    this.node = el('section', {}, el('div', { class: 'head' }, el('h1', {}, 'Jobs'), this.filter), this.sweeps, this.table, this.empty);
    /** @type {Job[]} */
    this.jobs = [];
  }

  /** @param {api.Overview} o */
  async load(o) {
    this.jobs = [...o.jobs].reverse().sort((a, b) => Number(over(a)) - Number(over(b)));
    list(this.sweeps, [...o.sweeps ?? []].reverse(), (s) => JSON.stringify(s), (s) => still(el('li', {},
      el('a', { href: '#/sweeps/' + encodeURIComponent(s.id), title: s.id }, 'Sweep ' + s.name), chip(s.phase), el('small', {}, `${s.started} of ${s.planned} trials`))));
    this.show();
    return o.jobs.some((j) => !over(j)) ? 2000 : 5000;
  }

  show() {
    const word = /** @type {HTMLInputElement} */ (this.filter).value.trim().toLowerCase();
    const shown = this.jobs.filter((j) => (j.id + ' ' + j.name + ' ' + j.phase).toLowerCase().includes(word));
    list(this.rows, shown, (j) => j.id, row);
    this.table.hidden = shown.length === 0;
    this.empty.hidden = shown.length > 0;
    say(this.empty, this.jobs.length ? 'No job has that name or phase.' : 'No jobs yet. Submit one with: skein submit -f job.yaml');
  }

  /** @param {KeyboardEvent} e */
  key(e) {
    if (e.key === '/') {
      e.preventDefault();
      this.filter.focus();
    }
    if (e.key === 'j' || e.key === 'k') {
      const links = [...this.rows.querySelectorAll('a')];
      const at = links.indexOf(/** @type {any} */ (document.activeElement));
      links[Math.min(links.length - 1, Math.max(0, at + (e.key === 'j' ? 1 : -1)))]?.focus();
    }
  }

  close() {}
}

// The page of one sweep: its trials, best first, with their intervals; which keys mattered; the winner.
import { el, list, say, still } from './dom.js';
import * as api from './api.js';
import { count, percent } from './format.js';

/** @typedef {import('./api.js').Sweep} Sweep */
/** @typedef {import('./api.js').Trial} Trial */

/** The phase of a job whose colour a trial's state has. @type {Record<string, string>} */
const looks = { running: 'running', waiting: 'paused', failed: 'failed', winner: 'done' };

const signed = (/** @type {number} */ v, digits = 4) => (v < 0 ? '−' : '+') + Math.abs(v).toFixed(digits);

/**
 * A stretch of an axis with a point in it, all as shares of the axis.
 * @param {number} low
 * @param {number} at
 * @param {number} high
 */
export function stretch(low, at, high) {
  const place = (/** @type {number} */ x) => 100 * Math.min(1, Math.max(0, x)) + '%';
  const [bar, dot] = [el('i'), el('b')];
  [bar.style.left, bar.style.right, dot.style.left] = [place(low), place(1 - high), place(at)];
  return el('div', { class: 'stretch' }, bar, dot);
}

export class SweepView {
  /** @param {string} id */
  constructor(id) {
    this.id = id;
    this.title = id;
    this.heading = el('h1', {});
    this.phase = el('span', {});
    this.verdict = el('p', { class: 'verdict' });
    this.why = el('p', { class: 'why' });
    this.head = el('tr');
    this.rows = el('tbody');
    this.keys = el('ul', { class: 'shares' });
    this.notes = el('ul', { class: 'notes' });
    this.exported = el('p', { class: 'note' });
    this.file = el('pre', { class: 'lines', tabindex: '0', 'aria-label': 'Job file of the winner' });
    this.winner = el('section', { hidden: true }, el('h2', {}, 'The winner’s job file'), this.file, this.exported);
    this.node = el('article', {},
      el('div', { class: 'head' }, el('div', {}, this.heading, this.phase)), this.verdict, this.why,
      el('div', { class: 'wide' }, el('table', { class: 'trials' }, el('thead', {}, this.head), this.rows)),
      el('div', { class: 'columns' }, el('section', {}, el('h2', {}, 'Which keys mattered'), this.keys, this.notes), this.winner));
  }

  /** @param {api.Overview} o */
  async load(o) {
    const s = await api.sweep(this.id);
    this.title = s.name;
    say(this.heading, s.name);
    if (this.phase.textContent !== s.phase) this.phase.replaceChildren(el('span', { class: 'chip ' + s.phase }, s.phase));
    say(this.verdict, s.reason || s.verdict || 'No trial has a result yet.');
    this.verdict.className = 'verdict ' + (s.phase === 'failed' ? 'bad' : s.phase === 'done' ? 'good' : 'open');
    say(this.why, `${s.search} search · ${s.trials.length} of ${s.planned} trials have started` + (s.rungs > 1 ? ` · successive halving in ${s.rungs} rungs` : ''));
    this.table(s, new Map(o.jobs.map((j) => [j.id, j])));
    this.mattered(s);
    this.winner.hidden = !s.winner;
    say(this.file, s.winner?.jobFile ?? '');
    say(this.exported, s.winner?.export ? `${s.winner.name} is exported to ${s.winner.export}. This job file trains the same weights, bit for bit.` : '');
    return s.phase === 'running' ? 2000 : 10_000;
  }

  /**
   * @param {Sweep} s
   * @param {Map<string, api.Job>} jobs
   */
  table(s, jobs) {
    const heads = ['Trial', ...s.keys.map((k) => k.label), 'Step', 'Held-out loss', '95 % interval', 'Behind the best', 'State'];
    list(this.head, heads, (h, i) => i + h, (h) => still(el('th', { scope: 'col' }, h)));
    const ranges = s.trials.flatMap((t) => (t.within ? [t.within] : []));
    const highs = ranges.map((r) => r.high).sort((a, b) => a - b);
    const low = Math.min(...ranges.map((r) => r.low));
    const high = Math.min(highs.at(-1) ?? 0, low + 3 * (highs[(highs.length - 1) >> 1] - low)); // one that diverges does not squeeze the rest
    const x = (/** @type {number} */ v) => (v - low) / (high - low || 1);
    const shown = s.trials.map((t) => ({ t, job: jobs.get(t.job), step: t.state === 'running' ? jobs.get(t.job)?.step ?? t.step : t.step }));
    list(this.rows, shown, ({ t, job, step }) => JSON.stringify([t, Boolean(job), step, low, high]), ({ t, job, step }) => {
      const loss = t.losses?.at(-1);
      const steps = t.steps || job?.steps;
      const d = t.behind;
      return still(el('tr', { class: t.state },
        el('th', { scope: 'row' }, job ? el('a', { href: '#/jobs/' + encodeURIComponent(t.job) }, t.name) : t.name),
        ...s.keys.map((k) => el('td', { class: 'value' }, t.values[k.key])),
        el('td', {}, steps ? count(step) + ' / ' + count(steps) : '–'),
        el('td', {}, loss?.toFixed(4) ?? '–', t.within && el('small', {}, ` ${t.within.low.toFixed(3)} to ${t.within.high.toFixed(3)}`)),
        el('td', {}, t.within && loss !== undefined && stretch(x(t.within.low), x(loss), x(t.within.high))),
        el('td', { title: d && `${signed(d.within.low, 3)} to ${signed(d.within.high, 3)}` }, d ? signed(d.by) + ' ' : '', d && el('small', {}, d.verdict)),
        el('td', { title: t.why }, el('span', { class: 'chip ' + (looks[t.state] ?? '') }, t.state))));
    });
  }

  /** @param {Sweep} s */
  mattered(s) {
    const keys = [...s.keys].sort((a, b) => b.share - a.share);
    list(this.keys, keys, (k) => JSON.stringify(k), (k) => still(el('li', {}, el('b', {}, k.key),
      el('progress', { max: '1', value: k.share, 'aria-label': percent(k.share) }), el('small', {}, k.text || 'too few trials have a result'))));
    const name = (/** @type {number} */ n) => s.trials.find((t) => t.trial === n)?.name;
    const failures = s.phase === 'failed' && s.failures?.length === 1 ? [] : s.failures ?? []; // the verdict has it
    const notes = [...failures.map((f) => (f.trials.length > 8 ? f.trials.length + ' trials' : f.trials.map(name).join(', ')) + ' failed: ' + f.reason), ...s.notes ?? []];
    list(this.notes, notes, (n) => n, (n) => still(el('li', {}, n)));
  }

  /** @param {KeyboardEvent} e */
  key(e) {
    if (e.key === 'Escape') location.hash = '#/';
  }

  close() {}
}

// The page of one job: does it learn, how does it get on, what happened.
import { el, list, say, still } from './dom.js';
import * as api from './api.js';
import { Chart } from './chart.js';
import { Controls } from './controls.js';
import { DeltaView } from './delta.js';
import { ago, bytes, clock, count, duration, loss, percent, title } from './format.js';
import { chip, over, result } from './jobs.js';
import { Log } from './log.js';
import { Settings } from './settings.js';

/**
 * @typedef {import('./api.js').Job} Job
 * @typedef {import('./api.js').Detail} Detail
 * @typedef {import('./api.js').Series} Series
 */

/** Measurements with a chart of their own, in this order; others follow. */
const order = ['learning_rate', 'gradient_norm', 'tokens_per_second'];

/** Parts of a job's time, as the ledger names them. */
const spent = [['productive', 'training'], ['checkpoint', 'checkpoints'], ['evaluation', 'measuring'], ['dataWait', 'waiting for data'], ['recovery', 'recovery'],
  ['rework', 'done again'], ['paused', 'paused or queued'], ['preparing', 'preparing']];

/** @param {string} name */
function figure(name) {
  const value = el('dd', {});
  const note = el('small', {});
  return { node: el('div', {}, el('dt', {}, name), value, note), set: (/** @type {string} */ v, n = '') => { say(value, v); say(note, n); } };
}

export class JobView {
  /**
   * @param {string} id
   * @param {string|null} other id of the job to compare with
   */
  constructor(id, other) {
    this.id = id;
    this.other = other;
    this.title = id;
    this.phase = el('span', {});
    this.heading = el('h1', {});
    this.verdict = el('p', { class: 'verdict' });
    this.why = el('p', { class: 'why' });
    this.bar = el('progress', { max: '1' });
    this.figures = { step: figure('Step'), loss: figure('Training loss'), held: figure('Held-out loss'), speed: figure('Tokens/s'), time: figure('Time left'), goodput: figure('Goodput') };
    this.controls = new Controls(id, () => document.dispatchEvent(new Event('again')));
    this.compare = el('select', { 'aria-label': 'Compare with another job', onchange: () => {
      const to = /** @type {HTMLSelectElement} */ (this.compare).value;
      location.hash = '#/jobs/' + encodeURIComponent(id) + (to ? '/with/' + encodeURIComponent(to) : '');
    } });
    this.log = localStorage.getItem('log') === 'yes';
    this.scale = el('button', { type: 'button', class: 'quiet', 'aria-pressed': String(this.log), title: 'Logarithmic loss (g)', onclick: () => this.toggleLog() }, 'log');
    this.main = new Chart('Loss', { height: 300, log: this.log });
    this.small = el('div', { class: 'charts' });
    /** @type {Map<string, Chart>} */
    this.charts = new Map();
    this.events = el('ol', { class: 'events' });
    this.workers = el('ul', { class: 'workers' });
    this.safety = el('p', { class: 'note' });
    this.time = el('div', { class: 'time', role: 'img' });
    this.timeKey = el('ul', { class: 'key' });
    this.answers = el('tbody');
    this.answersHead = el('tr');
    this.answerPart = el('section', { hidden: true }, el('h2', {}, 'Answers'), el('div', { class: 'wide' }, el('table', { class: 'answers' }, el('thead', {}, this.answersHead), this.answers)));
    this.lines = new Log(id);
    this.settings = new Settings();
    this.delta = new DeltaView();
    /** @type {Detail|null} */
    this.last = null;
    /** @type {Detail|null} */
    this.lastOther = null;
    this.node = el('article', {},
      el('div', { class: 'head' }, el('div', {}, this.heading, this.phase), this.controls.node),
      this.verdict, this.why, this.bar,
      el('dl', { class: 'figures' }, ...Object.values(this.figures).map((f) => f.node)),
      el('section', { class: 'curves', 'aria-label': 'Curves' }, el('div', { class: 'tools' }, this.scale, this.compare), this.main.node, this.small),
      el('div', { class: 'columns' },
        el('section', {}, el('h2', {}, 'What happened'), this.events),
        el('section', {}, el('h2', {}, 'Workers'), this.workers, this.safety, el('h2', {}, 'Where the time went'), this.time, this.timeKey)),
      this.answerPart, this.delta.node, this.settings.node, this.lines.node);
  }

  /** @param {api.Overview} o */
  async load(o) {
    const [own, other] = await Promise.all([api.detail(this.id), this.other ? api.detail(this.other) : null]);
    this.last = own;
    this.lastOther = other;
    const j = own.job;
    this.title = j.name;
    this.choices(o.jobs);
    this.top(own);
    this.numbers(j);
    this.controls.update(j, o.actions);
    this.curves();
    this.happened(j);
    this.placed(j, Boolean(o.nodes));
    this.spent(j);
    this.answered(own.history.answers);
    this.delta.update(result(j).delta);
    this.settings.update(j, other?.job ?? null);
    await this.lines.load(over(j));
    return over(j) ? 10_000 : 2000;
  }

  /** @param {Job[]} jobs */
  choices(jobs) {
    const others = [...jobs].reverse().filter((j) => j.id !== this.id);
    this.compare.hidden = others.length === 0;
    const want = ['', ...others.map((j) => j.id)];
    const have = [...this.compare.children].map((o) => /** @type {HTMLOptionElement} */ (o).value);
    if (want.join(' ') === have.join(' ')) return;
    this.compare.replaceChildren(...want.map((id) => el('option', { value: id, selected: id === (this.other ?? '') }, id || 'compare with …')));
  }

  /** @param {Detail} d */
  top(d) {
    const j = d.job;
    say(this.heading, j.name);
    this.heading.title = j.id;
    if (this.phase.textContent !== j.phase) this.phase.replaceChildren(chip(j.phase));
    say(this.verdict, d.verdict.text);
    this.verdict.className = 'verdict ' + d.verdict.tone;
    const p = j.progress;
    const said = [j.pausing && 'Pauses after its next step.', j.waitingFor && 'Waits for: ' + j.waitingFor, j.phase === 'failed' && j.reason,
      j.phase === 'running' && p?.straggler, j.phase === 'running' && p?.unsaved && 'Checkpoint: ' + p.unsaved];
    say(this.why, said.filter(Boolean).join(' · '));
    this.why.hidden = !this.why.textContent;
    this.bar.hidden = over(j);
    this.bar.setAttribute('value', String(j.steps ? j.step / j.steps : 0));
    this.bar.setAttribute('aria-label', `step ${j.step} of ${j.steps}`);
  }

  /** @param {Job} j */
  numbers(j) {
    const p = j.progress;
    const f = this.figures;
    const end = result(j);
    const runs = j.phase === 'running';
    const last = (/** @type {string} */ name) => this.last?.history.series.find((s) => s.name === name)?.means.at(-1);
    const held = this.last?.history.series.find((s) => s.name === 'validation_loss');
    f.step.set(j.steps ? count(j.step) : '–', j.steps ? 'of ' + count(j.steps) : '');
    f.loss.set(loss(p?.loss ?? last('loss')));
    f.held.set(loss(held?.means.at(-1) ?? end.lossAfter), held && held.means.length > 1 ? 'from ' + loss(held.means[0]) + (p?.bestStep ? ', best at step ' + count(p.bestStep) : '') : '');
    say(/** @type {Element} */ (f.speed.node.firstChild), end.tokens ? 'Tokens' : 'Tokens/s');
    if (end.tokens) f.speed.set(count(end.tokens), end.seconds ? count(end.tokens / end.seconds) + ' a second' : '');
    else f.speed.set(runs && p ? count(p.tokensPerSecond) : '–', p && p.dataWaitShare > 0.01 ? percent(p.dataWaitShare) + ' waiting for data' : '');
    const took = (Date.parse(j.changed) - Date.parse(j.submitted)) / 1000;
    say(/** @type {Element} */ (f.time.node.firstChild), over(j) ? 'Took' : 'Time left');
    f.time.set(over(j) ? duration(took) : runs && p ? duration(p.etaSeconds) : '–', over(j) ? 'ended ' + ago(j.changed) + ' ago' : '');
    f.goodput.node.hidden = !j.goodput;
    if (j.goodput) f.goodput.set(percent(j.goodput.share), 'of its time it trained');
  }

  curves() {
    if (!this.last) return;
    const own = this.last.history.series;
    const other = this.lastOther?.history.series ?? [];
    const find = (/** @type {Series[]} */ all, /** @type {string} */ name) => all.find((s) => s.name === name);
    const draw = (/** @type {Chart} */ chart, /** @type {string[]} */ names, /** @type {string[]} */ colors, /** @type {string[]} */ labels) => {
      chart.draw(names.flatMap((name, i) => {
        const a = find(own, name);
        const b = find(other, name);
        const looks = { smooth: name === 'loss' || name === 'gradient_norm', dots: name === 'validation_loss' };
        return [a && { series: a, label: labels[i], color: colors[i], ...looks }, b && { series: b, label: (labels[i] ? labels[i] + ' · ' : '') + this.lastOther?.job.name, color: colors[i], dashed: true, ...looks }];
      }).filter((d) => d !== undefined));
    };
    draw(this.main, ['loss', 'validation_loss'], ['train', 'held'], ['training', 'held-out']);
    this.main.node.hidden = !find(own, 'loss') && !find(own, 'validation_loss');
    const rest = own.map((s) => s.name).filter((n) => n !== 'loss' && n !== 'validation_loss');
    const names = [...order.filter((n) => rest.includes(n)), ...rest.filter((n) => !order.includes(n))];
    for (const name of names) {
      let chart = this.charts.get(name);
      if (!chart) {
        chart = new Chart(title(name));
        this.charts.set(name, chart);
        this.small.append(chart.node);
      }
      draw(chart, [name], ['rest'], ['']);
    }
  }

  toggleLog() {
    this.log = !this.log;
    localStorage.setItem('log', this.log ? 'yes' : 'no');
    this.scale.setAttribute('aria-pressed', String(this.log));
    this.main.log = this.log;
    this.curves();
  }

  /** @param {Job} j */
  happened(j) {
    /** @type {{kind: string, at: string, text: string, more: number}[]} */
    const events = [];
    for (const e of j.events ?? []) {
      const before = events.at(-1);
      if (before?.kind === 'published' && e.kind === 'published') events[events.length - 1] = { ...e, more: before.more + 1 };
      else events.push({ ...e, more: 0 });
    }
    list(this.events, events.reverse(), (e) => e.at + e.kind + e.text + e.more, (e) => still(el('li', { class: e.kind },
      el('time', { datetime: e.at, title: e.at }, clock(e.at)), el('b', {}, e.kind),
      el('span', {}, e.text.startsWith(e.kind + ': ') ? e.text.slice(e.kind.length + 2) : e.text, e.more ? ` (and ${e.more} before)` : ''))));
  }

  /**
   * @param {Job} j
   * @param {boolean} cluster
   */
  placed(j, cluster) {
    const workers = j.workers ?? (j.phase === 'preparing' && j.preparer ? [{ worker: j.preparer, ranks: [] }] : []);
    list(this.workers, workers, (w) => w.worker + w.ranks, (w) => still(el('li', {}, el('b', {}, w.worker),
      ...(w.ranks.length ? w.ranks.map((r) => el('span', { class: 'rank', title: 'rank ' + r }, r)) : [el('span', {}, ' prepares')]))));
    const at = j.published ? `Newest checkpoint: step ${count(j.published.step)}, ${bytes(j.published.bytes)}, ${ago(j.published.at)} ago. ` : '';
    const safe = !cluster || j.phase !== 'running' || !j.progress ? '' : j.progress.protected ? 'The loss of any one worker costs no step.'
      : j.published ? `A lost worker sets the job back to step ${count(j.published.step)}.` : '';
    say(this.safety, (workers.length ? '' : cluster ? 'No worker has it now. ' : 'One process trains it. ') + at + safe);
  }

  /** @param {Job} j */
  spent(j) {
    const g = j.goodput ?? {};
    const all = spent.map(([key, name]) => ({ key, name, seconds: g[key + 'Seconds'] ?? 0 })).filter((p) => p.seconds >= 0.05);
    const sum = all.reduce((n, p) => n + p.seconds, 0);
    this.time.hidden = all.length === 0;
    this.time.setAttribute('aria-label', all.map((p) => `${p.name} ${duration(p.seconds)}`).join(', '));
    list(this.time, all, (p) => p.key, (p) => {
      const node = el('i', { class: p.key, title: p.name });
      return { node, update: (now) => { node.style.flexGrow = String(now.seconds / sum); } };
    });
    list(this.timeKey, all, (p) => p.key, (p) => {
      const value = el('span', {});
      return { node: el('li', {}, el('i', { class: p.key }), p.name + ' ', value), update: (now) => say(value, duration(now.seconds)) };
    });
    if (all.length === 0) this.timeKey.replaceChildren(el('li', {}, over(j) ? 'It was not trained.' : 'Known from its first step on.'));
  }

  /** @param {import('./api.js').Answer[]} answers */
  answered(answers) {
    this.answerPart.hidden = answers.length === 0;
    if (answers.length === 0) return;
    const steps = [...new Set(answers.map((a) => a.step))].sort((a, b) => a - b);
    const prompts = [...new Set(answers.map((a) => a.prompt))];
    const wanted = answers.some((a) => a.want);
    const heads = ['Question', ...steps.map((s) => (s === 0 ? 'Before training' : 'After step ' + count(s))), ...(wanted ? ['In the data'] : [])];
    list(this.answersHead, heads, (h) => h, (h) => still(el('th', { scope: 'col' }, h)));
    const of = (/** @type {string} */ p, /** @type {number} */ s) => answers.find((a) => a.prompt === p && a.step === s);
    list(this.answers, prompts, (p) => JSON.stringify([p, ...steps.map((s) => of(p, s)?.answer)]), (p) => {
      const want = answers.find((a) => a.prompt === p && a.want)?.want;
      return still(el('tr', {}, el('th', { scope: 'row' }, p), ...steps.map((s) => {
        const text = of(p, s)?.answer;
        return el('td', { class: text !== undefined && text === want ? 'right' : null }, text ?? '–');
      }), wanted && el('td', { class: 'want' }, want ?? '–')));
    });
  }

  /** @param {KeyboardEvent} e */
  key(e) {
    if (e.key === 'g') this.toggleLog();
    if (e.key === 'l') this.lines.toggle();
    if (e.key === 'Escape') location.hash = '#/';
  }

  close() {
    this.main.close();
    for (const chart of this.charts.values()) chart.close();
  }
}


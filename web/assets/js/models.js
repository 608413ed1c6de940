// The registry: all models, and one model with its versions, their scores, its replicas and its history.
import { el, list, say, still } from './dom.js';
import * as api from './api.js';
import { confirm } from './controls.js';
import { ago, loss } from './format.js';
import { stretch } from './sweep.js';

/**
 * @typedef {{metric: string, data: string, questions: string, asked: number, score: number, within: api.Interval}} Evaluation
 * @typedef {{number: number, path: string, added: string, by?: string, note?: string, training?: {job: string, dataHash: string, loss?: number},
 *   evaluations?: Evaluation[]}} Version
 * @typedef {{kind: string, to: number, at: string, by?: string, why?: string, gate?: string, anyway?: boolean}} Change
 * @typedef {{name: string, revision: number, inUse: number, earlier?: number[], versions: Version[], history?: Change[]}} Model
 * @typedef {{number: number, worker: string, state: string, loaded?: string[], error?: string, running: number, waiting: number}} Replica
 * @typedef {{name: string, wanted: number, ready: number, reason?: string, replicas: Replica[]}} Service
 */

const heads = (/** @type {string[]} */ names) => el('thead', {}, el('tr', {}, ...names.map((n) => el('th', { scope: 'col' }, n))));
const cells = (/** @type {(Node|string|number|false|undefined)[]} */ values) => still(el('tr', {}, ...values.map((v) => el('td', {}, v))));
const button = (/** @type {string} */ text, /** @type {() => void} */ onclick) => el('button', { type: 'button', onclick }, text);
const field = (/** @type {object} */ props) => /** @type {HTMLInputElement} */ (el('input', props));
const kind = (/** @type {Evaluation} */ e) => e.metric + ' ' + e.questions;

export class ModelsView {
  constructor() {
    this.title = 'Models';
    this.rows = el('tbody');
    this.empty = el('p', { class: 'empty', hidden: true }, 'No models yet. Add one with: skein models add NAME FOLDER');
    this.node = el('section', {}, el('div', { class: 'head' }, el('h1', {}, 'Models')), el('table', {}, heads(['Model', 'In use', 'Newest', 'Versions']), this.rows), this.empty);
  }

  async load() {
    /** @type {{name: string, inUse: number, newest: number, versions: number}[]} */
    const all = await api.ask('models');
    list(this.rows, all, (m) => JSON.stringify(m), (m) => cells([el('a', { href: '#/models/' + encodeURIComponent(m.name) }, m.name), m.inUse || 'none', m.newest, m.versions]));
    this.empty.hidden = all.length > 0;
    return 5000;
  }

  key() {}

  close() {}
}

export class ModelView {
  /** @param {string} name */
  constructor(name) {
    this.title = name;
    this.path = 'models/' + encodeURIComponent(name);
    /** @type {Model|null} */
    this.model = null;
    this.said = el('p', { class: 'said', role: 'status' });
    this.back = button('Roll back', () => this.change('rollback', this.model?.earlier?.at(-1) ?? 0));
    this.deploy = button('Deploy', () => this.replicas('deploy', name, 1));
    this.back.hidden = this.deploy.hidden = true;
    this.head = el('tr');
    this.rows = el('tbody');
    this.services = el('ul', { class: 'services' });
    this.traffic = el('tbody');
    this.history = el('ul', { class: 'events' });
    this.node = el('article', {}, el('div', { class: 'head' }, el('h1', {}, name), el('div', { class: 'controls' }, this.deploy, this.back)), this.said,
      el('div', { class: 'wide' }, el('table', { class: 'versions' }, el('thead', {}, this.head), this.rows)),
      el('div', { class: 'columns' }, el('section', {}, el('h2', {}, 'History'), this.history),
        el('section', {}, el('h2', {}, 'Traffic'), this.services, el('div', { class: 'wide' }, el('table', {}, heads(['Worker', 'State', 'Loaded', 'Running', 'Waiting']), this.traffic)))));
  }

  async load() {
    /** @type {{model: Model, services: Service[]}} */
    const { model: m, services } = await api.ask(this.path);
    this.model = m;
    this.back.hidden = !m.earlier?.length;
    this.deploy.hidden = !m.inUse || services.length > 0;
    const replicas = services.flatMap((s) => s.replicas);
    this.versions(m, replicas);
    list(this.services, services, (s) => [s.name, s.ready, s.wanted, s.reason].join(), (s) => still(el('li', {},
      `${s.name}: ${s.ready} of ${s.wanted} ready ${s.reason ?? ''} `, button('Scale', () => this.replicas('scale', s.name, s.wanted)))));
    list(this.traffic, replicas, (r) => JSON.stringify(r), (r) => cells([r.worker, r.state + (r.error ? ': ' + r.error : ''), r.loaded?.join(', '), r.running, r.waiting]));
    list(this.history, [...m.history ?? []].reverse(), (c) => JSON.stringify(c), (c) => still(el('li', {}, el('time', {}, new Date(c.at).toLocaleString()), el('b', {}, c.kind),
      el('span', {}, [`to ${m.name}@${c.to} by ${c.by}`, c.why, (c.anyway ? 'against the gate: ' : '') + (c.gate ?? '')].filter(Boolean).join(' · ')))));
    return 2000;
  }

  /**
   * A column for each evaluation, so that only scores of the same questions stand under each other.
   * @param {Model} m
   * @param {Replica[]} replicas
   */
  versions(m, replicas) {
    const newest = [...m.versions].reverse();
    const columns = [...new Map(newest.flatMap((v) => v.evaluations ?? []).map((e) => [kind(e), e])).values()];
    const names = ['Version', 'Added', 'Job', 'Data', 'Held-out loss', ...columns.map((e) => `${e.metric} on ${e.data} (${e.asked})`), 'Replicas', ''];
    list(this.head, names, (h, i) => i + h, (h) => still(el('th', { scope: 'col' }, h)));
    const loaded = (/** @type {Version} */ v) => replicas.filter((r) => r.loaded?.includes(m.name + '@' + v.number)).length;
    const score = (/** @type {Evaluation|undefined} */ e) => (e ? el('div', {}, e.score.toFixed(1), el('small', {}, ` ${e.within.low.toFixed(1)} to ${e.within.high.toFixed(1)}`),
      stretch(e.within.low / 100, e.score / 100, e.within.high / 100)) : '–');
    list(this.rows, newest, (v) => JSON.stringify([v, m.inUse, names, loaded(v)]), (v) => cells([
      el('div', { title: v.path }, el('b', {}, m.name + '@' + v.number), el('small', {}, ' ', v.note)), `${ago(v.added)} ago by ${v.by}`, v.training?.job ?? '–',
      v.training?.dataHash.slice(0, 8) ?? '–', loss(v.training?.loss), ...columns.map((c) => score(v.evaluations?.find((e) => kind(e) === kind(c)))), loaded(v),
      v.number === m.inUse ? el('span', { class: 'chip done' }, 'in use') : button('Promote', () => this.change('promote', v.number))]));
  }

  /**
   * @param {'promote'|'rollback'} action
   * @param {number} version
   */
  async change(action, version) {
    const revision = this.model?.revision; // what the user sees now, not after the dialog
    const verb = action === 'promote' ? 'Promote' : 'Roll back';
    const why = await confirm(`Put ${this.title}@${version} into use?`, verb, field({ type: 'text', placeholder: 'Why', 'aria-label': 'Why' }));
    if (why === null) return;
    const body = { version, revision, why };
    const [refusal, gated] = (await this.act(action, body)).split('; --anyway');
    if (gated !== undefined && await confirm(refusal + '.', 'Promote anyway', null)) await this.act(action, { ...body, anyway: true });
  }

  /**
   * @param {'deploy'|'scale'} action
   * @param {string} service
   * @param {number} now
   */
  async replicas(action, service, now) {
    const replicas = await confirm(`How many replicas of ${service}?`, action === 'deploy' ? 'Deploy' : 'Scale', field({ type: 'number', min: 0, value: now, 'aria-label': 'Replicas' }));
    if (replicas) await this.act(action, { service, replicas: Number(replicas) });
  }

  /**
   * Returns why it was refused, or nothing.
   * @param {string} action
   * @param {object} body
   */
  async act(action, body) {
    const refusal = await api.tell(this.path + '/' + action, body).then(() => '', (/** @type {Error} */ e) => e.message);
    say(this.said, refusal);
    document.dispatchEvent(new Event('again'));
    return refusal;
  }

  /** @param {KeyboardEvent} e */
  key(e) {
    if (e.key === 'Escape') location.hash = '#/models';
  }

  close() {}
}

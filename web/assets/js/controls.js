// Pause, resume, scale and cancel, each with a question where something would be lost.
import { byId, el, say } from './dom.js';
import * as api from './api.js';
import { over } from './jobs.js';

/**
 * Asks the user, and tells the answer: the value of the field, or null.
 * @param {string} question
 * @param {string} yes
 * @param {HTMLInputElement|null} [field]
 * @returns {Promise<string|null>}
 */
export function confirm(question, yes, field = null) {
  const dialog = /** @type {HTMLDialogElement} */ (byId('ask'));
  return new Promise((resolve) => {
    const answer = (/** @type {string|null} */ v) => { dialog.close(); resolve(v); };
    const go = el('button', { type: 'button', class: 'strong', onclick: () => answer(field?.value ?? 'yes') }, yes);
    dialog.replaceChildren(el('p', {}, question), field ?? '', el('div', { class: 'buttons' }, el('button', { type: 'button', onclick: () => answer(null) }, 'Back'), go));
    dialog.oncancel = () => resolve(null);
    field?.addEventListener('keydown', (e) => { if (e.key === 'Enter') { e.preventDefault(); go.click(); } });
    dialog.showModal();
    (field ?? go).focus();
  });
}

export class Controls {
  /**
   * @param {string} id
   * @param {() => void} changed
   */
  constructor(id, changed) {
    this.id = id;
    this.changed = changed;
    this.said = el('span', { class: 'said', role: 'status' });
    /** @type {import('./api.js').Job|null} */
    this.job = null;
    const button = (/** @type {string} */ text, /** @type {() => Promise<void>} */ act) => el('button', { type: 'button', onclick: act }, text);
    this.buttons = {
      pause: button('Pause', () => this.act('pause')),
      resume: button('Resume', () => this.act('resume')),
      scale: button('Scale', () => this.scale()),
      cancel: button('Cancel', async () => {
        if (await confirm(`Cancel ${id}? Its published checkpoints stay; it cannot be resumed.`, 'Cancel the job')) await this.act('cancel');
      }),
    };
    this.node = el('div', { class: 'controls' }, this.said, ...Object.values(this.buttons));
  }

  /**
   * @param {import('./api.js').Job} job
   * @param {string[]} actions
   */
  update(job, actions) {
    this.job = job;
    const paused = job.phase === 'paused' || Boolean(job.pausing);
    const may = (/** @type {string} */ action, /** @type {boolean} */ now) => !actions.includes(action) || over(job) || !now;
    this.buttons.pause.hidden = may('pause', !paused);
    this.buttons.resume.hidden = may('resume', paused);
    this.buttons.scale.hidden = may('scale', job.worldSize > job.workersMin);
    this.buttons.cancel.hidden = may('cancel', true);
  }

  async scale() {
    if (!this.job) return;
    const { workersMin, workersMax, worldSize } = this.job;
    const field = /** @type {HTMLInputElement} */ (el('input', { type: 'number', min: workersMin, max: worldSize, value: workersMax, 'aria-label': 'Most workers' }));
    const workers = await confirm(`The most workers that ${this.id} may use, from ${workersMin} to ${worldSize}. The weights get the same bits.`, 'Scale', field);
    if (workers) await this.act('scale', { workers: Number(workers) });
  }

  /**
   * @param {string} action
   * @param {object} [body]
   */
  async act(action, body) {
    say(this.said, '…');
    try {
      await api.act(this.id, action, body);
      say(this.said, '');
    } catch (e) {
      say(this.said, /** @type {Error} */ (e).message);
    }
    this.changed();
  }
}

// What the pages share on which people decide row by row.
import { byId, el, say } from './dom.js';

let busy = false;

/** Does one thing after the other, and says what went wrong. @param {() => Promise<void>} what */
export async function act(what) {
  if (busy) return;
  busy = true;
  try {
    await what();
    byId('fault').hidden = true;
  } catch (e) {
    say(byId('fault'), /** @type {Error} */ (e).message);
    byId('fault').hidden = false;
  }
  busy = false;
}

/** @param {string} name @param {string} key @param {() => void} click @param {object} [props] */
export const button = (name, key, click, props = {}) => el('button', { type: 'button', title: key, 'aria-keyshortcuts': key, onclick: click, ...props }, name);

// Which view is shown, and when it asks for news: every two seconds while somebody looks, never while the page is hidden.
import { byId, el, say } from './dom.js';
import { forPage, themed } from './theme.js';
import * as api from './api.js';
import { JobView } from './job.js';
import { JobsView } from './jobs.js';
import { ModelsView, ModelView } from './models.js';
import { SweepView } from './sweep.js';

/** @typedef {JobsView|JobView|SweepView|ModelsView|ModelView} View */

const main = byId('main');
const fault = byId('fault');

/** @type {View|null} */
let view = null;
/** @type {number|undefined} */
let timer;
let turn = 0; // of the view that is loaded; answers for an earlier one come too late
let heard = Date.now();
/** @type {api.Nodes|undefined} */
let nodes;

/** The only job of a page that one process serves is its first page. */
let only = '';

/**
 * The name in a part of the address, which a person may have typed.
 * @param {string|undefined} part
 */
function decoded(part) {
  try {
    return decodeURIComponent(part ?? '');
  } catch {
    return part ?? ''; // no escape: the name as it stands
  }
}

function route() {
  const [, id, other] = (location.hash.match(/^#\/jobs\/([^/]+)(?:\/with\/([^/]+))?$/) ?? []).map(decoded);
  const [, sweep] = (location.hash.match(/^#\/sweeps\/([^/]+)$/) ?? []).map(decoded);
  const [models, model] = (location.hash.match(/^#\/models(?:\/([^/]+))?$/) ?? []).map(decoded);
  view?.close();
  view = id ? new JobView(id, other || null) : sweep ? new SweepView(sweep) : model ? new ModelView(model) : models ? new ModelsView() : new JobsView();
  main.replaceChildren(view.node);
  byId('trail').replaceChildren(...((id || sweep || models) && !only ? [el('a', { href: '#/' }, 'Jobs')] : []));
  scrollTo(0, 0);
  load();
}

async function load() {
  clearTimeout(timer);
  const now = ++turn;
  let again = 2000;
  try {
    const o = await api.overview();
    if (now !== turn || !view) return;
    if (!o.nodes && o.sweeps && !location.hash) { // the sweep of one process is its first page
      location.replace('#/sweeps/' + encodeURIComponent(o.sweeps[0].id));
      return;
    }
    if (!o.nodes && !o.sweeps && o.jobs.length === 1 && only !== o.jobs[0].id) {
      only = o.jobs[0].id;
      location.replace('#/jobs/' + encodeURIComponent(only));
      return;
    }
    nodes = o.nodes;
    cluster(o);
    again = await view.load(o);
    if (now !== turn) return;
    document.title = view.title + ' · Skein';
    heard = Date.now();
    fault.hidden = true;
  } catch (e) {
    if (now !== turn) return;
    complain(/** @type {Error} */ (e).message);
  }
  if (!document.hidden) timer = setTimeout(load, again);
}

/**
 * Says what is wrong, and how old the picture is; other coordinators serve the same page.
 * @param {string} why
 */
function complain(why) {
  const old = Math.round((Date.now() - heard) / 1000);
  const others = (nodes?.coordinators ?? []).filter((c) => c.address !== location.host);
  fault.replaceChildren(why + (old > 5 ? ` · what you see is ${old} s old` : '') + ' · the page asks again by itself');
  if (others.length && why.includes(location.host)) {
    fault.append(' · the same page: ', ...others.map((c) => el('a', { href: location.protocol + '//' + c.address + '/' + location.hash }, c.id + ' ')));
  }
  fault.hidden = false;
}

/** @param {api.Overview} o */
function cluster(o) {
  const n = o.nodes;
  const plural = (/** @type {number} */ k, /** @type {string} */ what) => k + ' ' + what + (k === 1 ? '' : 's');
  const lost = n?.workers.filter((w) => w.state === 'lost').length ?? 0;
  say(byId('cluster'), n ? plural(n.workers.length, 'worker') + (lost ? `, ${lost} lost` : '') + ' · leader ' + (n.coordinators.find((c) => c.leader)?.id ?? '–') : '');
  byId('models').hidden = !n;
  byId('cluster').title = 'Skein ' + o.build;
}

addEventListener('hashchange', route);
document.addEventListener('again', load);
document.addEventListener('visibilitychange', () => { if (!document.hidden) load(); });
document.addEventListener('keydown', (e) => {
  if (forPage(e)) view?.key(e);
});
themed(() => { if (view instanceof JobView) view.curves(); });
route();

// What the page asks the server.

/**
 * @typedef {{name: string, steps: number[], means: number[], lows?: number[], highs?: number[]}} Series
 * @typedef {{step: number, prompt: string, answer: string, want?: string}} Answer
 * @typedef {{series: Series[], answers: Answer[]}} History
 * @typedef {{tone: 'good'|'flat'|'bad'|'open', text: string}} Verdict
 * @typedef {{worker: string, ranks: number[]}} Placed
 * @typedef {{loss: number, learningRate: number, gradientNorm: number, tokensPerSecond: number, dataWaitShare: number, tokens: number,
 *   validationLoss?: number, validationStep?: number, bestStep?: number, etaSeconds: number, protected: boolean, exposed?: string, straggler?: string,
 *   unsaved?: string}} Progress
 * @typedef {Record<string, number>} Goodput
 * @typedef {{id: string, name: string, phase: string, reason?: string, waitingFor?: string, submitted: string, changed: string,
 *   generation: number, workers?: Placed[], preparer?: string, worldSize: number, workersMin: number, workersMax: number, pausing?: boolean,
 *   step: number, steps: number, progress?: Progress, goodput?: Goodput, specHash?: string, numericClass?: string, store?: string,
 *   published?: {step: number, bytes: number, at: string, weights: string}, result?: any, spec?: any,
 *   events?: {kind: string, at: string, text: string}[]}} Job
 * @typedef {{coordinators: {id: string, address: string, leader: boolean}[], workers: {name: string, state: string, node: string, job?: string}[]}} Nodes
 * @typedef {{jobs: Job[], nodes?: Nodes, actions: string[], build: string, sweeps?: SweepSummary[]}} Overview
 * @typedef {{id: string, name: string, phase: string, started: number, planned: number}} SweepSummary
 * @typedef {{low: number, high: number}} Interval
 * @typedef {{trial: number, name: string, job: string, state: string, why?: string, values: Record<string, string>, step: number, steps: number,
 *   losses?: number[], within?: Interval, behind?: {by: number, within: Interval, verdict: string}}} Trial
 * @typedef {{id: string, name: string, phase: string, reason?: string, search: string, planned: number, rungs: number, trials: Trial[],
 *   keys: {key: string, label: string, share: number, text?: string}[], verdict?: string, notes?: string[],
 *   failures?: {reason: string, trials: number[]}[], winner?: {name: string, export?: string, jobFile: string}}} Sweep
 * @typedef {{job: Job, history: History, verdict: Verdict}} Detail
 * @typedef {{worker?: string, at: string, name: string, text: string}} Line
 */

const patience = 20_000;

/**
 * @param {string} path
 * @param {RequestInit} [init]
 */
export async function ask(path, init) {
  /** @type {Response} */
  let r;
  try {
    r = await fetch('/api/' + path, { ...init, signal: AbortSignal.timeout(patience) });
  } catch {
    throw new Error('nobody answers at ' + location.host);
  }
  const body = await r.json().catch(() => ({ error: 'the answer of ' + location.host + ' cannot be read' }));
  if (!r.ok) throw new Error(body.error ?? r.statusText);
  return body;
}

/** @returns {Promise<Overview>} */
export const overview = () => ask('jobs');

/** @param {string} id @returns {Promise<Detail>} */
export const detail = (id) => ask('jobs/' + encodeURIComponent(id));

/** @param {string} id @returns {Promise<Sweep>} */
export const sweep = (id) => ask('sweeps/' + encodeURIComponent(id));

/** @param {string} id @returns {Promise<Line[]>} */
export const lines = (id) => ask('jobs/' + encodeURIComponent(id) + '/lines');

/**
 * @param {string} id
 * @param {string} action
 * @param {object} [body]
 */
export const act = (id, action, body = {}) => tell('jobs/' + encodeURIComponent(id) + '/' + action, body);

/**
 * Sends something.
 * @param {string} path
 * @param {object} body
 */
export const tell = (path, body) => ask(path, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) });

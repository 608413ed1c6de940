// What the scripts share that a test of Go runs beside a page: the browser, checks and pictures.
import { createRequire } from 'node:module';
import { join } from 'node:path';

const given = JSON.parse(process.argv[2]);
const { chromium } = createRequire(join(given.modules, 'package.json'))('playwright-core');

export const links = given.links;
export const wide = { viewport: { width: 1200, height: 760 }, colorScheme: 'light' };
export const phone = { viewport: { width: 390, height: 800 }, colorScheme: 'dark', hasTouch: true, isMobile: true };

export function check(ok, what) {
  if (!ok) throw new Error('not so: ' + what);
  console.log('ok ' + what);
}

export const shot = (page, name) => (given.shots ? page.screenshot({ path: join(given.shots, name + '.png') }) : null);
export const fits = (page) => page.evaluate(() => document.documentElement.scrollWidth <= 390);

/** Runs steps, which open pages as different people do. */
export async function browse(steps) {
  const chrome = await chromium.launch({ executablePath: given.browser });
  const complaints = [];
  try {
    await steps(async (device) => {
      const page = await (await chrome.newContext(device)).newPage();
      page.setDefaultTimeout(30_000);
      page.on('pageerror', (e) => complaints.push(e.message));
      page.on('dialog', (d) => { complaints.push('a dialog: ' + d.message()); d.dismiss(); });
      page.on('console', (m) => { if (m.type() === 'error' && !m.text().includes('Failed to load resource')) complaints.push(m.text()); });
      return page;
    });
    check(complaints.length === 0, 'the browser complains of nothing: ' + complaints.join('; '));
  } finally {
    await chrome.close();
  }
}

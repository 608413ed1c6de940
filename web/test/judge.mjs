// Two people judge twelve pairs, one with a keyboard and one on a phone, and the owner reads the results.
import { browse, check, fits, links, phone, shot, wide } from './browser.mjs';

const [judges, results] = links;
const judged = (page, n) => page.locator('#count', { hasText: `${n} of 12` }).waitFor();
const better = async (page) => ((await page.locator('.pair p').first().textContent()).startsWith('Good') ? 1 : 2);

await browse(async (open) => {
  const desk = await open(wide);
  await desk.setContent(`<a href="${judges}">a link in a mail</a>`);
  await desk.getByRole('link').click();
  await desk.getByLabel('Your name').fill('<i>desk</i>');
  await shot(desk, 'judge-name');
  await desk.keyboard.press('Enter');
  await judged(desk, 0);
  check((await desk.locator('main img, main script, main i').count()) === 0 && (await desk.locator('.pair').textContent()).includes('<img src=x'), 'markup stays text');
  check(!(await desk.content()).includes('support-v'), 'the page names no model');
  await desk.keyboard.press('c');
  await desk.keyboard.type('1 of them is <b>rude</b>');
  await desk.keyboard.press('Escape');
  await shot(desk, 'judge');

  await desk.route('**/api/ballot', (r) => r.abort(), { times: 1 });
  await desk.keyboard.press(String(await better(desk)));
  await desk.locator('#fault', { hasText: 'Not saved' }).waitFor();
  check((await desk.locator('#comment').inputValue()) === '1 of them is <b>rude</b>', 'a verdict that did not arrive is told, and its comment stays');
  for (let n = 1; n <= 12; n++) {
    await desk.keyboard.press(String(await better(desk)));
    await judged(desk, n);
    if (n === 6) {
      await desk.reload();
      await desk.locator('#place', { hasText: 'Pair 7' }).waitFor();
    }
  }
  await desk.keyboard.press('ArrowLeft');
  await desk.locator('#place', { hasText: 'Pair 12' }).waitFor();
  check((await desk.locator('[aria-pressed=true]').textContent()) === `${await better(desk)} is better`, 'the keys judge all pairs, and going back shows the verdict');
  check((await desk.goto(new URL('/results', judges).href)).status() === 403, 'a judge does not get the results');

  const hand = await open(phone);
  await hand.goto(judges);
  await hand.getByLabel('Your name').fill('phone');
  await hand.getByRole('button', { name: 'Begin' }).tap();
  await judged(hand, 0);
  check(await fits(hand), 'the pair fits a phone');
  await shot(hand, 'judge-phone');
  for (let n = 1; n <= 5; n++) {
    const good = await better(hand);
    await hand.getByRole('button', { name: ['Tie', 'Both bad', `${3 - good} is better`][n - 1] ?? `${good} is better` }).tap();
    await judged(hand, n);
  }

  for (const [name, device] of [['verdicts', wide], ['verdicts-phone', phone]]) {
    const page = await open(device);
    await page.goto(results);
    await page.locator('.verdict', { hasText: 'People find that support-v2 is better' }).waitFor();
    const text = await page.locator('main').textContent();
    check(['<i>desk</i>', 'phone', 'metric chrf', 'disputed', '<b>rude</b>', '40 %'].every((t) => text.includes(t)), name + ': judges, metric, agreement, the dispute and the comment are there');
    check(device === wide || (await fits(page)), name + ': it fits');
    await shot(page, name);
    await page.locator('.votes').last().scrollIntoViewIfNeeded();
    await shot(page, name + '-comments');
  }
});

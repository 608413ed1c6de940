// Corrects wrong answers from their list. A test of Go runs it beside skein eval --page.
import { browse, check, fits, links, phone, shot, wide } from './browser.mjs';

await browse(async (open) => {
  const page = await open(wide);
  const current = (text) => page.locator('li[aria-current]', { hasText: text }).waitFor();
  await page.goto(links[0]);
  await current('<img src=x>');
  check((await page.locator('main img').count()) === 0, 'markup stays text');
  check((await page.locator('.mistakes h2').count()) > 1, 'the answers are grouped by kind');
  await page.keyboard.press('k');
  await current('Two and two?');
  await page.keyboard.press('e');
  const answer = page.getByLabel('answer');
  check(await answer.evaluate((a) => a === document.activeElement), 'one key opens the row, with its answer under the cursor');
  await answer.fill('4');
  await shot(page, 'mistakes-edit');
  await page.keyboard.press('Control+Enter');
  await current('Rome?');
  await page.locator('#count', { hasText: '2 for the next training' }).waitFor();
  check((await page.locator('.right p').nth(1).textContent()) === '4', 'the list has the corrected answer');
  await page.keyboard.press('ArrowUp');
  await page.keyboard.press('k'); // must not undo the edit
  await current('Rome?');
  await shot(page, 'mistakes');

  const hand = await open(phone);
  await hand.goto(links[0]);
  await hand.locator('.chip', { hasText: 'edited' }).waitFor();
  check(await fits(hand), 'it fits a phone');
  await shot(hand, 'mistakes-phone');
  await hand.getByRole('button', { name: 'Finish' }).tap();
  await hand.locator('h1', { hasText: 'Finished' }).waitFor();
});

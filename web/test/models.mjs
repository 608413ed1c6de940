// A model whose version 1 is in use, and whose version 2 is not evaluated and has markup in its note.
import { browse, check, links, shot, wide } from './browser.mjs';

await browse(async (open) => {
  const page = await open(wide);
  const press = (name) => page.locator('main').getByRole('button', { name, exact: true }).click();
  const answer = (name) => page.locator('dialog').getByRole('button', { name, exact: true }).click();
  const inUse = (name) => page.locator('.versions tr', { hasText: name }).getByText('in use').waitFor();
  await page.goto(links[0]);
  await page.getByRole('link', { name: 'Models' }).click();
  await page.getByRole('link', { name: 'tiny' }).click();
  await inUse('tiny@1');
  check(await page.getByText('<img src=x onerror=alert(1)>').count() === 1, 'a note is text');
  await press('Deploy');
  await answer('Deploy');
  await page.getByText('1 of 1 ready').waitFor();
  await press('Promote');
  await page.getByLabel('Why').fill('shorter answers');
  await answer('Promote');
  await answer('Promote anyway');
  await inUse('tiny@2');
  await press('Roll back');
  await answer('Roll back');
  await inUse('tiny@1');
  check(await page.getByText('shorter answers · against the gate: not comparable').count() === 1, 'the history has the reason and the gate');
  await shot(page, 'model');
  await press('Scale');
  await page.getByLabel('Replicas').fill('0');
  await answer('Scale');
  await page.getByText('0 of 0 ready').waitFor();
});

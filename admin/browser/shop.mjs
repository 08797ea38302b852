// Clusters of the example `on_call`, and a tab that shows their dashboard.

import assert from 'node:assert/strict';

import { start } from './processes.mjs';
import { GREETING, PASSWORD, openTab, timed, until, visit } from './support.mjs';

/** A cluster with an SQLite file of its own, unless `shared` has a `DATABASE_URL`. */
export function shop(title, shared = {}) {
  const nodes = [];
  let seed = '';

  /** Starts a `member` or a `gateway`. The first member is the seed of the others. */
  async function add(role, own = {}) {
    const env = { ADMIN_PASSWORD: PASSWORD, DATABASE_URL: `${title}.sqlite`, ...shared, ...own };
    const node = start(`${title} ${role}`, process.env.ON_CALL, [role, seed], { env });
    nodes.push(node);
    const [, name, url] = await node.prints(GREETING);
    seed ||= name;

    /** Types a command, and returns its output. */
    async function ask(command) {
      const from = node.lines.length;
      node.child.stdin.write(`${command}\n`);
      return (await node.prints(new RegExp(`^${command}: (.*)`), from))[1];
    }
    /** Types a command that must succeed. Returns the time at which it was typed. */
    async function type(command) {
      const time = performance.now();
      assert.equal(await ask(command), 'done');
      return time;
    }
    const answers = (command, expected) =>
      until(async () => await ask(command) === expected, () => `"${command}" never printed "${expected}"`);
    return { ...node, name, url, ask, type, answers };
  }
  return { add, stop: () => nodes.forEach(node => node.kill()) };
}

export const HEALTHY = 'The cluster is healthy.';

/** Opens the dashboard of a node. Adds the helpers for incidents to those of `openTab`. */
export async function onCall(node, options) {
  const tab = await openTab();
  const { page, shows, showsInEachLayout } = tab;
  await visit(tab, node, options);
  const click = (name, within = page) => within.getByRole('button', { name }).first().click();

  /** Waits until one problem matches all patterns, and returns its element. The incident has begun at `start`. */
  async function finds(situation, start, ...patterns) {
    const problem = patterns.reduce((found, hasText) => found.filter({ hasText }), page.locator('.problem')).first();
    let text;
    await timed(situation, until(async () => {
      // Problems beyond the sixth are folded, and a loaded machine adds some.
      await page.evaluate(() => document.querySelector('#problems .more[aria-expanded=false]')?.click());
      text = await tab.textOf('#health');
      return await problem.count() > 0;
    }, () => `${situation}: no problem matches ${patterns.join(' and ')}: ${text}`), '60 s', start);
    return problem;
  }

  /** The same, and checks each layout. */
  async function names(situation, start, ...patterns) {
    const problem = await finds(situation, start, ...patterns);
    await showsInEachLayout(situation.replaceAll(' ', '-'), '#problems', patterns[0]);
    return problem;
  }

  /** Refreshes the list of calls until it is empty. */
  const listEmpties = () => until(async () => {
    await click('Refresh');
    await shows('.toolbar', 'listed');
    return (await tab.textOf('.toolbar')).startsWith('0 listed');
  });

  /** Confirms the open preview with a reason, and waits for the outcome. */
  async function confirm(label, reason) {
    await page.fill('#confirm-reason', reason);
    await click(label, page.locator('#confirm'));
    await page.locator('#confirm').waitFor({ state: 'hidden' });
    await shows('#outcome', /Retried|Discarded|Erased|Ended/);
  }

  /** The event log has the command with its user and its reason. */
  async function isAudited(reason) {
    await page.fill('#events input', reason);
    await shows('#events li', new RegExp(`oncall.*${reason}|${reason}.*oncall`));
    await page.fill('#events input', '');
    await page.locator('#events input').blur();
  }

  const follow = problem => problem.locator('.action').click();
  return { ...tab, click, finds, names, listEmpties, follow, confirm, isAudited };
}

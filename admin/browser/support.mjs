import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

const { CHROMIUM, OPERATED, PAGE_FROM_FILES, PLAYWRIGHT, SCREENSHOTS } = process.env;
const DEADLINE = 90_000;

/** At 1,280 pixels the page gets its second column, so the tables are narrowest there. */
const LAYOUTS = [[1600, 'dark'], [360, 'dark'], [360, 'light'], [1280, 'light'], [1600, 'light']];

export const PASSWORD = 'browser-test';
export const GREETING = /^(\S+) serves its dashboard at (\S+)/;
export const LOGIN = `oncall:${PASSWORD}`;
export const HOSTILE = '<img src=x onerror=alert(1)></script> مرحبا';

export const browser = await createRequire(import.meta.url)(PLAYWRIGHT).chromium.launch({
  executablePath: CHROMIUM,
  args: ['--disable-gpu', '--disable-quic'],
});

/** Polls until the condition returns a truthy value, and returns that value. */
export async function until(condition, describe = () => `never true: ${condition}`) {
  const start = performance.now();
  const waited = () => performance.now() - start;
  // A long wait polls less often, to save CPU time.
  for (; waited() < DEADLINE; await sleep(waited() < 2000 ? 40 : 250)) {
    const value = await condition();
    if (value) return value;
  }
  assert.fail(describe());
}

const children = [];
export const stopNodes = () => children.forEach(child => child.kill('SIGKILL'));
process.on('exit', stopNodes);

export async function startNode(role, seed = '') {
  const env = { ...process.env, ADMIN_PASSWORD: PASSWORD };
  const child = spawn(OPERATED, [role, seed], { env, stdio: ['pipe', 'pipe', 'inherit'] });
  children.push(child);
  let greeting;
  createInterface(child.stdout).on('line', line => { greeting ??= line.match(GREETING); });
  await until(() => greeting || child.exitCode !== null);
  assert(greeting, `a ${role} did not start`);
  return { child, name: greeting[1], url: greeting[2] };
}

/** Fetches a node's dashboard, with its content security policy. */
export async function servedPage({ url }) {
  const response = await fetch(url, { headers: { authorization: `Basic ${btoa(LOGIN)}` } });
  const policy = response.headers.get('content-security-policy');
  const headers = { 'content-type': 'text/html; charset=utf-8', 'content-security-policy': policy };
  if (!PAGE_FROM_FILES) return { headers, body: await response.text() };
  const read = name => readFileSync(new URL(`../page/${name}`, import.meta.url), 'utf8');
  const nonce = `nonce="${policy.match(/nonce-(\w+)/)[1]}"`;
  const script = read('../src/routes.rs').match(/\w+\.js\b/g).map(read).join('');
  const parts = `<style ${nonce}>${read('style.css')}</style><script type="module" ${nonce}>${script}</script></head>`;
  return { headers, body: read('index.html').replace('</head>', () => parts) };
}

/** Opens the dashboard of a node, or a pane of it. */
export async function visit({ page }, node, { login = LOGIN, fragment = '' } = {}) {
  const url = `${node.url.replace('//', `//${login}@`)}/${fragment}`;
  await page.goto(url);
  if (!PAGE_FROM_FILES) return;
  // The browser has cached the credentials, which it does only for a request that reaches the node.
  const served = await servedPage(node);
  await page.route(({ pathname }) => pathname === '/', route => route.fulfill(served));
  await page.reload();
}

/** Prints how long a wait takes. Times are never asserted: they depend on the load. */
export async function timed(situation, shown, goal = '3 s', start = performance.now()) {
  await shown;
  console.log(`${situation}: shown after ${((performance.now() - start) / 1000).toFixed(1)} s (goal: ${goal})`);
}

/** Chromium logs every HTTP error. These statuses are expected while members join and leave. */
const isApiError = message =>
  /status of (404|409|503|504)/.test(message.text()) && message.location().url.includes('/api/');

/** Runs in the page. Lists the numbers, IP addresses, ports and words of ordinary length that span two lines. */
function splitWords() {
  const split = [];
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    for (const { 0: word, index } of texts.currentNode.data.matchAll(/\d[\d.,]*(:\d+)?|[a-z]+/gi)) {
      const range = new Range();
      range.setStart(texts.currentNode, index);
      range.setEnd(texts.currentNode, index + word.length);
      const lines = new Set([...range.getClientRects()].map(line => line.top));
      const isExempt = texts.currentNode.parentNode.closest('.code, blockquote, .unseen');
      if (lines.size > 1 && word.length <= 21 && !isExempt) split.push(word);
    }
  }
  return split;
}

/** Opens a tab, and returns helpers that read and operate it as a user would. An unexpected error fails the test. */
export async function openTab(isExpected = isApiError) {
  const page = await browser.newPage({ viewport: { width: 1600, height: 1000 } });
  page.setDefaultTimeout(DEADLINE);
  const errors = [];
  page.on('pageerror', error => errors.push(error.stack));
  page.on('console', message => {
    if (message.type() === 'error' && !isExpected(message)) errors.push(message.text());
  });

  const textOf = selector => page.evaluate(selector => {
    const visible = [...document.querySelectorAll(selector)].filter(node => node.checkVisibility());
    return visible.map(node => node.innerText).join('\n');
  }, selector);

  /** Waits for one of the alternatives, which are strings or regular expressions. */
  async function shows(selector, ...alternatives) {
    let text;
    await until(async () => {
      assert.deepEqual(errors, []);
      text = await textOf(selector);
      return alternatives.some(expected => (expected.test ? expected.test(text) : text.includes(expected)));
    }, () => `${selector} never showed "${alternatives.join('" or "')}"; last text: ${text}`);
  }

  async function showsInEachLayout(situation, ...expected) {
    for (const [width, colorScheme] of LAYOUTS) {
      await Promise.all([page.setViewportSize({ width, height: 1000 }), page.emulateMedia({ colorScheme })]);
      await shows(...expected);
      const faults = await page.evaluate(() => ({
        overflows: [...document.querySelectorAll('html, dialog')].some(node => node.scrollWidth > node.clientWidth),
        hasParsedText: document.images.length > 0,
        showsNoValue: /\b(undefined|NaN)\b|(?<!": ?)\bnull\b|\[object/.test(document.body.innerText),
      }));
      const variant = `${situation}-${width}-${colorScheme}`;
      const isCovered = SCREENSHOTS && await page.locator('dialog[open]').count() > 0;
      if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${variant}.png`, fullPage: !isCovered });
      for (const [fault, isFound] of Object.entries(faults)) assert(!isFound, `${variant}: ${fault}`);
      const isWideDashboard = width >= 1280 && await page.locator('#health').count() > 0;
      if (isWideDashboard) assert.deepEqual(await page.evaluate(splitWords), [], `${variant}: words are split`);
    }
  }

  const focused = () => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.textContent);

  const tabTo = label => until(async () => {
    await page.keyboard.press('Tab');
    return await focused() === label;
  }, () => `the Tab key never reaches ${label}`);

  async function find(query) {
    await page.keyboard.press('/');
    await page.keyboard.insertText(query);
    await page.keyboard.press('Enter');
  }

  async function closePane() {
    await page.keyboard.press('Escape');
    await until(() => page.evaluate(() => !document.querySelector('#pane > *')));
  }

  return { page, textOf, shows, showsInEachLayout, focused, tabTo, find, closePane };
}

// Tests the assistant's page in Chromium, against one member on SQLite. Started by `.ci/browser`.

import assert from 'node:assert/strict';

import { HOSTILE, until } from '../../../admin/browser/support.mjs';
import { conversation, post, run, startMocks, startReplica, visit } from './support.mjs';

const mocks = await startMocks();
let member, origin;

await run("the test of the assistant's page", async () => {
  member = await startReplica('member', 'assistant.sqlite', { SERVICES_URL: mocks.urlFor('member') });
  origin = member.origin;
  const tab = await visit(origin, 'acme');
  async function inOrder(...tests) {
    for (const test of tests) await test(tab);
  }
  // The last one mostly waits for retries.
  await Promise.all([
    inOrder(
      answerIsStreamed, stopKeepsThePartialAnswer, approvedRefundIsPaid, otherRefundsAreNotPaid, lostReplyAsksOnce,
      historyIsPagedDuringAnAnswer, listIsOrderedByActivity, tenantsAreSeparate, budgetIsKept,
    ),
    inOrder(earlyStopLeaksNoTokens, failingModelIsGivenUp),
  ]);
  await inOrder(builtInMocksWork, approvalExpires);
});

async function answerIsStreamed(tab) {
  await tab.showsInEachLayout('assistant-new', '#hint', 'Ask for a story');
  await tab.page.keyboard.type('What is a grain?\n');
  const model = await mocks.completion('What is a grain?');
  model.say('A virtual actor', 3);
  await tab.showsExactly('#partial', 'A virtual actor');
  await tab.shows('#budget', '0 of 20,000 tokens used, 1,000 reserved');
  const busy = await post(origin, 'acme', `chat/acme/${tab.id()}/ask`, { text: 'And a job?' });
  assert.deepEqual([busy.status, busy.body.refusal], [409, 'Busy']);
  model.say(' with a name and a state.', 6);
  model.finish();
  await tab.showsExactly('.answer', 'A virtual actor with a name and a state.');
  await tab.showsExactly('#budget', '9 of 20,000 tokens used');
  await tab.ask(' ');
  await tab.shows('#problem', 'the question is empty');
}

async function stopKeepsThePartialAnswer(tab) {
  await tab.ask('Tell me a story.');
  const model = await mocks.completion('Tell me a story.');
  assert.deepEqual(model.messages.map(message => message.type), ['question', 'answer', 'question']);
  model.say('Once upon a time', 4);
  await conversation(origin, 'acme', tab.id()).call('stop', { question: 0 }); // too late, and must not stop this one
  await tab.showsInEachLayout('assistant-streaming', '#partial', 'Once upon a time');
  await tab.click('Stop');
  await tab.shows('#messages', 'Once upon a time\nStopped.');
  await until(() => model.isClosed);
  await tab.showsExactly('#budget', '13 of 20,000 tokens used');
  assert.equal(await tab.focused(), 'Question');
}

async function proposeRefund(tab, cents) {
  await tab.ask(`Please refund order ${cents}.`);
  const model = await mocks.completion(`Please refund order ${cents}.`);
  model.say('I can refund that order.');
  model.finish(cents);
  await tab.shows('#proposal', 'proposes a refund');
}

async function approvedRefundIsPaid(tab) {
  await proposeRefund(tab, 1250);
  await tab.page.reload();
  await tab.showsInEachLayout('assistant-approval', '#proposal', '$12.50');
  assert.deepEqual(mocks.refunds, []);
  await tab.click('Approve');
  const first = await mocks.refund(1250);
  await tab.shows('#proposal', 'Paying');
  const chat = conversation(origin, 'acme', tab.id());
  await chat.call('stop', { question: 4 });
  const again = await post(origin, 'acme', `${chat.path}/decide`, { question: 4, approved: false });
  assert.deepEqual([again.status, again.body.refusal], [409, 'NotPending']);
  first.respond(500);
  const second = await mocks.refund(1250, 1);
  assert.equal(second.key, first.key);
  second.respond(200);
  await tab.shows('#messages', 'The refund of $12.50 was paid.');
}

async function otherRefundsAreNotPaid(tab) {
  await proposeRefund(tab, 700);
  await tab.click('Reject');
  await tab.shows('#messages', 'The refund of $7.00 was not approved.');
  await proposeRefund(tab, 800);
  await tab.click('Approve');
  const declined = await mocks.refund(800);
  declined.respond(402);
  await tab.shows('#messages', 'The refund of $8.00 was declined');
  assert.deepEqual(mocks.refunds.map(request => request.cents), [1250, 1250, 800]);
  assert.notEqual(declined.key, mocks.refunds[0].key);
}

async function lostReplyAsksOnce(tab) {
  await tab.click('New conversation');
  await tab.shows('#hint', 'Ask');
  const loseReply = async route => {
    await route.fetch();
    const model = await mocks.completion(HOSTILE);
    model.say(HOSTILE);
    model.finish();
    await tab.showsInEachLayout('assistant-text', '#messages .answer', HOSTILE);
    await route.abort();
  };
  await tab.page.route('**/ask', loseReply, { times: 1 });
  const [repeated] = await Promise.all([tab.page.waitForResponse('**/ask'), tab.ask(HOSTILE)]);
  assert.equal(await repeated.json(), 0);
  assert.equal((await conversation(origin, 'acme', tab.id()).messages(2)).length, 2);
}

/** Asks a question, and waits for its answer. */
async function exchange(chat, text, tokens = 1) {
  const question = await chat.call('ask', { text });
  const model = await mocks.completion(text);
  model.say('Yes.', tokens);
  model.finish();
  await chat.messages(question + 2);
}

async function historyIsPagedDuringAnAnswer(tab) {
  const chat = conversation(origin, 'acme');
  const questions = Array.from({ length: 12 }, (_, index) => `Question ${index}`);
  for (const text of questions.slice(0, -1)) await exchange(chat, text);
  await chat.call('ask', { text: questions.at(-1) });
  const model = await mocks.completion(questions.at(-1));
  model.say('Still');
  await tab.shows('#chats', 'Question 0');
  await tab.page.getByRole('link', { name: 'Question 0' }).click();
  await tab.showsExactly('#partial', 'Still');
  assert.equal(await tab.page.locator('#messages > *').count(), 20);
  await tab.click('Show earlier messages');
  await tab.showsExactly('.question', questions.join('\n'));
  assert.equal(await tab.textOf('#earlier'), '');
  model.say(' running');
  await tab.showsExactly('#partial', 'Still running');
  model.finish();
  await tab.shows('#messages', 'Still running');
}

async function listIsOrderedByActivity(tab) {
  await tab.showsExactly('#chats a', ['Question 0', HOSTILE, 'What is a grain?'].join('\n'));
  const oldest = (await tab.page.getByRole('link').last().getAttribute('href')).slice(1);
  await exchange(conversation(origin, 'acme', oldest), 'Are you there?');
  await tab.showsExactly('#chats a', ['What is a grain?', 'Question 0', HOSTILE].join('\n'));
  // In two batches, so that the reservations fit into the budget.
  for (const batch of ['A', 'B']) {
    await Promise.all(Array.from({ length: 9 }, (_, index) => exchange(conversation(origin, 'acme'), batch + index)));
  }
  await tab.click('Show more');
  await until(async () => await tab.page.getByRole('link').count() === 21);
  assert.equal(await tab.page.getByRole('link').last().innerText(), HOSTILE);
  assert.equal((await post(origin, 'acme', 'tenant/acme/chats', { after: 'nonsense' })).body.refusal, 'InvalidCursor');
}

async function tenantsAreSeparate(tab) {
  const chat = `chat/acme/${tab.id()}`;
  for (const caller of ['globex', null]) {
    for (const [path, parameters] of [
      [`${chat}/history`, { before: 9 }], [`${chat}/ask`, { text: 'Mine?' }], [`${chat}/watch`], ['tenant/acme/chats'],
    ]) {
      assert.equal((await post(origin, caller, path, parameters)).status, 403, `${caller} calls ${path}`);
    }
  }
  const { paths } = await (await fetch(`${origin}/api/openapi.json`)).json();
  const methods = Object.keys(paths).map(path => path.split('/').at(-1));
  assert.deepEqual(methods.sort(), ['ask', 'chats', 'decide', 'history', 'stop', 'watch', 'watch']);
  await Promise.all([tab.page.waitForEvent('load'), tab.page.getByLabel('Tenant').selectOption('globex')]);
  await tab.showsExactly('#budget', '0 of 20,000 tokens used');
}

async function budgetIsKept(tab) {
  await exchange(conversation(origin, 'globex'), 'Expensive', 18_500);
  await tab.showsExactly('#budget', '18,500 of 20,000 tokens used');
  // The rest is enough for one answer at a time.
  const other = conversation(origin, 'globex');
  await other.call('ask', { text: 'Parallel' });
  await mocks.completion('Parallel');
  await tab.shows('#budget', '1,000 reserved');
  await tab.ask('One too many');
  await tab.shows('#messages', 'The token budget is used up.');
  await other.call('stop', { question: 0 });
  await tab.showsExactly('#budget', '18,500 of 20,000 tokens used');
  await tab.ask('Now it fits');
  (await mocks.completion('Now it fits')).finish();
  await tab.showsExactly('#chats a', 'One too many\nParallel\nExpensive');
  assert.deepEqual(mocks.completionsOf('One too many'), []);
}

/** Each stop races with the reservation of its tokens, and with the start of its job. */
async function earlyStopLeaksNoTokens() {
  const chat = conversation(origin, 'initech');
  for (let question = 0; question < 20; question += 2) {
    const asked = chat.call('ask', { text: 'Never mind' });
    await chat.call('stop', { question });
    await asked;
    await chat.call('stop', { question });
  }
  await exchange(chat, 'Last', 5);
  const tab = await visit(origin, 'initech');
  await tab.showsExactly('#budget', '5 of 20,000 tokens used');
  await until(() => mocks.completionsOf('Never mind').every(model => model.isClosed));
  await tab.page.close();
}

async function failingModelIsGivenUp() {
  const chat = conversation(origin, 'initech');
  await chat.call('ask', { text: 'Fail' });
  (await mocks.completion('Fail', 0)).respond(503);
  (await mocks.completion('Fail', 1)).respond(503);
  const last = await mocks.completion('Fail', 2);
  last.say('Half');
  last.breakOff();
  assert.deepEqual((await chat.messages(2))[1], { type: 'answer', text: 'Half', end: 'ModelFailed' });
  assert.equal(mocks.completionsOf('Fail').length, 3);
}

/** The page is not reloaded. */
async function restart(tab, env) {
  member.child.kill('SIGTERM');
  assert.deepEqual(await member.exited, [0, null]);
  await tab.shows('#connection', 'Reconnecting');
  member = await startReplica('member', 'assistant.sqlite', env, new URL(origin).host);
  await tab.showsExactly('#connection', '');
}

async function builtInMocksWork(tab) {
  await restart(tab, {});
  await tab.ask('I want a refund.');
  await tab.click('Approve');
  await tab.shows('#messages', 'The refund of $12.50 was paid.');
  await member.prints(/the mock provider has paid 1250 cents/);
}

async function approvalExpires(tab) {
  await restart(tab, { SERVICES_URL: mocks.urlFor('member'), APPROVAL_SECONDS: '1' });
  await tab.ask('Nobody approves this.');
  (await mocks.completion('Nobody approves this.')).finish(900);
  await tab.shows('#messages', 'The refund of $9.00 was not approved.');
  assert.deepEqual(mocks.refundsOf(900), []);
}

// Everyday use of rhea, with the publisher and the consumer on different nodes.
//
//     node usage.js SCENARIO QUEUE PUBLISHER_PORT CONSUMER_PORT
//
// The queue must exist. Exits with status 0 if the scenario passes.
'use strict';

const assert = require('node:assert/strict');
const { randomBytes } = require('node:crypto');
const { on, once } = require('node:events');
const rhea = require('rhea');

const [scenario, queue, ...ports] = process.argv.slice(2);
const address = `/queues/${queue}`;
const [publisher, consumer] = ports.map((port) =>
  rhea.create_container().connect({ host: '127.0.0.1', port, username: 'guest', password: 'guest', reconnect: false }),
);

async function openSender(connection, options) {
  const sender = connection.open_sender(options);
  await once(sender, 'sendable');
  return sender;
}

async function send(sender, message, outcome = 'accepted') {
  sender.send(message);
  await once(sender, outcome);
}

// Returns a function that waits for the receiver's next message.
function inbox(receiver) {
  const events = on(receiver, 'message');
  return async () => (await events.next()).value[0];
}

const scenarios = {
  async messages() {
    const sent = {
      durable: true,
      message_id: 'id-1',
      subject: 'subject',
      content_type: 'application/json',
      creation_time: new Date(1700000000123),
      application_properties: { text: 'é', number: -7, flag: true },
      body: { list: [1, 'two', null], nested: { half: 0.5 } },
    };
    const large = randomBytes(500_000);
    const sender = await openSender(publisher, address);
    await send(sender, sent);
    await send(sender, { body: rhea.message.data_section(large) });
    const next = inbox(consumer.open_receiver(address));
    const { message } = await next();
    for (const [field, value] of Object.entries(sent)) assert.deepEqual(message[field], value, field);
    assert.ok((await next()).message.body.content.equals(large));
  },

  async outcomes() {
    const sender = await openSender(publisher, address);
    await send(sender, { body: 'first' });
    const next = inbox(consumer.open_receiver({ source: address, autoaccept: false }));
    (await next()).delivery.release();
    const released = await next();
    assert.equal(released.message.delivery_count ?? 0, 0);
    released.delivery.modified({ delivery_failed: true });
    const failed = await next();
    assert.equal(failed.message.delivery_count, 1);
    failed.delivery.reject({ condition: 'app:invalid' });
    await send(sender, { body: 'second' });
    assert.equal((await next()).message.body, 'second');
    await send(await openSender(publisher, `/exchanges/amq.direct/${queue}`), { body: 'unroutable' }, 'released');
  },

  async drain() {
    const sender = await openSender(publisher, address);
    for (const body of ['a', 'b', 'c']) await send(sender, { body });
    const receiver = consumer.open_receiver({ source: address, credit_window: 0 });
    const bodies = [];
    receiver.on('message', ({ message }) => bodies.push(message.body));
    await once(receiver, 'receiver_open');
    receiver.add_credit(10);
    receiver.drain_credit();
    await once(receiver, 'receiver_drained');
    assert.deepEqual(bodies, ['a', 'b', 'c']);
  },

  async rpc() {
    const responder = await openSender(consumer, { target: {} });
    consumer.open_receiver(address).on('message', ({ message }) => {
      responder.send({ to: message.reply_to, correlation_id: message.message_id, body: message.body.toUpperCase() });
    });
    const replies = publisher.open_receiver({ source: { dynamic: true, capabilities: ['temporary-queue'] } });
    const next = inbox(replies);
    await once(replies, 'receiver_open');
    const request = { message_id: 'request-1', reply_to: replies.source.address, body: 'ping' };
    await send(await openSender(publisher, address), request);
    const { message } = await next();
    assert.deepEqual([message.correlation_id, message.body], ['request-1', 'PING']);
  },

  // rhea grants credit before the broker answers the attach. RabbitMQ ends the session when it refuses that link.
  async 'missing-queue'() {
    const refused = consumer.open_receiver(`${address}-missing`);
    await once(refused, 'receiver_error');
    assert.equal(refused.error.condition, 'amqp:not-found');
    await send(await openSender(consumer, address), { body: 'the session is still open' });
  },
};

async function main() {
  await scenarios[scenario]();
  for (const connection of [publisher, consumer]) {
    connection.close();
    await once(connection, 'connection_close');
  }
  console.log('passed');
}

main().catch((error) => {
  console.log(error.stack);
  process.exit(1);
});

// A publisher or consumer that uses rhea's own failover. See test_amqp10_node_failure.py for the output.
'use strict';

const rhea = require('rhea');

const IN_FLIGHT_MAX = 20;
const [role, queue, ...ports] = process.argv.slice(2);

let attempts = 0;
let port;
const connection = rhea.connect({
  username: 'guest',
  password: 'guest',
  tcp_no_delay: true,
  connection_details() {
    port = ports[attempts++ % ports.length];
    return { host: '127.0.0.1', port };
  },
});

const inFlight = new Map();
let nextNumber = 0;

function send({ sender }) {
  while (sender.sendable() && inFlight.size < IN_FLIGHT_MAX) {
    inFlight.set(sender.send({ body: String(nextNumber), durable: true }), nextNumber++);
  }
}

connection.on('disconnected', () => inFlight.clear());
if (role === 'publish') {
  const sender = connection.open_sender(`/queues/${queue}`);
  sender.on('sender_open', () => console.log(`attached ${port}`));
  sender.on('sendable', send);
  sender.on('accepted', ({ delivery }) => console.log(`accepted ${inFlight.get(delivery)}`));
  sender.on('settled', (context) => {
    inFlight.delete(context.delivery);
    send(context);
  });
} else {
  const receiver = connection.open_receiver({ source: `/queues/${queue}`, credit_window: IN_FLIGHT_MAX });
  receiver.on('receiver_open', () => console.log(`attached ${port}`));
  receiver.on('message', ({ message }) => console.log(`received ${message.body}`));
}

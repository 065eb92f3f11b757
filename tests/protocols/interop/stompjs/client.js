// A subscriber that connects again by itself, with @stomp/stompjs over WebSocket.
//
//     node client.js QUEUE URL...
//
// Each connect goes to the next URL. Prints `subscribed` after each, and `received BODY` for each message; ends
// after the body `stop`.
'use strict';

const { Client } = require('@stomp/stompjs');

const [queue, ...urls] = process.argv.slice(2);
let connects = 0;

const client = new Client({
  webSocketFactory: () => new (require('ws'))(urls[connects++ % urls.length], ['v12.stomp', 'v11.stomp', 'v10.stomp']),
  connectHeaders: { login: 'guest', passcode: 'guest' },
  reconnectDelay: 200,
  heartbeatIncoming: 10000,
  heartbeatOutgoing: 10000,
});

client.onConnect = () => {
  const headers = { ack: 'client-individual', 'prefetch-count': '1', receipt: `subscribe-${connects}` };
  client.watchForReceipt(headers.receipt, () => console.log('subscribed'));
  client.subscribe(
    `/queue/${queue}`,
    async (message) => {
      console.log(`received ${message.body}`);
      message.ack();
      if (message.body !== 'stop') return;
      await client.deactivate();
      process.exit(0);
    },
    headers
  );
};

client.onStompError = (frame) => {
  console.log(`error ${frame.headers.message}: ${frame.body}`);
  process.exit(1);
};

client.activate();

// The load program for rabbitmq-stream-js-client; see test_stream_clients.py.
// The client leaves reconnection to the application.
const { connect, Offset } = require("rabbitmq-stream-js-client");

const [role, stream, port] = process.argv.slice(2);
const WINDOW = 20n;
let confirmed = 0n;
let nextOffset = 0n;

async function publish(client, connectionClosedListener) {
  const publisher = await client.declarePublisher({ stream, publisherRef: "load", connectionClosedListener });
  let sent = confirmed;
  const fillWindow = () => {
    while (sent - confirmed < WINDOW) {
      sent += 1n;
      publisher.send(Buffer.from(`${sent}`), { publishingId: sent }).catch(connectionClosedListener);
    }
  };
  publisher.on("publish_confirm", (error, ids) => {
    if (error) {
      console.log(`publish failed with code ${error}`);
      process.exit(1);
    }
    for (const id of ids) {
      confirmed = id > confirmed ? id : confirmed;
      console.log(`confirmed ${id}`);
    }
    fillWindow();
  });
  fillWindow();
}

function consume(client, connectionClosedListener) {
  const options = { stream, offset: Offset.offset(nextOffset), connectionClosedListener };
  return client.declareConsumer(options, (message) => {
    nextOffset = message.offset + 1n;
    console.log(`received ${message.offset} ${message.content}`);
  });
}

async function main() {
  const login = { hostname: "127.0.0.1", port: Number(port), username: "guest", password: "guest", vhost: "/" };
  for (;;) {
    const client = await connect(login);
    await new Promise((closed, failed) => (role === "publish" ? publish : consume)(client, closed).catch(failed));
    console.log("disconnected");
  }
}

main();
